"""The command `coord console`."""

import asyncio
import gc
import re
import signal
import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import click

from coord import aio
from coord.certificates.port import PortTls
from coord.cli.access import access, endpoints_option, tls_access_options
from coord.cli.arguments import SECONDS
from coord.cli.embedded_warning import warn_own_store
from coord.cli.jobs.parts.application import app_flag, load_for, places_for, space_option
from coord.cli.jobs.parts.job_store import open_job_store
from coord.cli.nodes.console_process import check_installed
from coord.cli.option_help import CommonFirstCommand
from coord.cli.recipes.connection import until_signalled
from coord.cli.security.page_certificate import hosts_of, report_certificate
from coord.client.config.credentials import Access
from coord.process.parent_death import die_with_parent
from coord.process.supervisor import Supervisor
from coord.workers.app.eager_imports import import_all_features
from coord.workers.console import address
from coord.workers.jobs.store import JobStore
lazy from coord.workers.console import server  # its libraries are an extra
lazy from coord.workers.console.sessions import Sessions

_GC_THRESHOLD = 50_000  # new objects; else a list of all schedules spends a sixth on collections


def _base_path(text: str) -> str:
    path = f"/{text.strip().strip('/')}".removesuffix("/")
    if not re.fullmatch(r"(/\w[\w.~-]*)*", path, re.ASCII):
        raise click.BadParameter(f"{text!r:.200} is not a URL path such as /coord")
    return path


def _header_name(text: str) -> str:
    if not re.fullmatch(r"[\w-]*", text, re.ASCII):
        raise click.BadParameter(f"{text!r:.200} is not a header name such as X-Forwarded-User")
    return text


@click.command(
    name="console", cls=CommonFirstCommand, common=("listen", "allow_remote", "app", "endpoints")
)
@click.option(
    "--listen",
    metavar="HOST:PORT",
    default="127.0.0.1:7480",
    show_default=True,
    help="Address of the page. Port 0 chooses a free port.",
)
@click.option(
    "--allow-remote",
    is_flag=True,
    help="Allow an address in --listen that other machines can reach.",
)
@click.option(
    "--name",
    "names",
    metavar="NAME",
    multiple=True,
    help="Also accept this host name in the console's URL, such as a proxy's name. Only needed "
    "for names that are not in the certificate. May be repeated.",
)
@click.option(
    "--base-path",
    metavar="PATH",
    type=_base_path,
    default="",
    help="Serve the page under this path as well, such as /coord behind a proxy.",
)
@click.option(
    "--person-header",
    metavar="HEADER",
    type=_header_name,
    default="",
    help="Record changes under the name that a login proxy sends in this header. The header "
    "grants no permissions.",
)
@click.option(
    "--cert-file",
    metavar="FILE",
    help="TLS certificate for the console, in PEM format. Enables HTTPS.",
)
@click.option(
    "--key-file",
    metavar="FILE",
    help="Private key of the certificate, without a password.",
)
@app_flag
@click.option(
    "--decode",
    is_flag=True,
    help="Decode and decrypt results in /api/v1 with the codecs of --app.",
)
@space_option
@endpoints_option("the application's endpoints, or the embedded store")
@click.option(
    "--timeout",
    "timeout_ms",
    type=SECONDS,
    default="10",
    show_default=True,
    help="Timeout of a request in seconds, including retries.",
)
@tls_access_options
@click.option("--parent-pid", type=int, hidden=True, help="Exit when this process has ended.")
@click.option("--listen-fd", type=int, hidden=True, help="Serve this socket instead of --listen.")
def console(
    listen: str,
    allow_remote: bool,
    names: Sequence[str],
    base_path: str,
    person_header: str,
    cert_file: str | None,
    key_file: str | None,
    app: str | None,
    decode: bool,
    space: str | None,
    endpoints: str | None,
    timeout_ms: int,
    parent_pid: int | None,
    listen_fd: int | None,
) -> int:
    """Serve a web page and a JSON API to watch and manage jobs, until Ctrl-C.

    The console is an ordinary client of the cluster. Several can run, on any machine. If the
    cluster has users, they log in on the page.

    \b
    Example:
        coord console
        coord console --listen 127.0.0.1:8080 --endpoints tcp://10.0.0.1:7412
        coord console --listen 10.0.0.5:7480 --allow-remote --cert-file a.crt --key-file a.key
    """
    if parent_pid is not None:
        die_with_parent(parent_pid, signal.SIGTERM)
    check_installed()
    loaded, endpoints = load_for(app, click.get_current_context().params)
    application = loaded.app if loaded else None
    if decode and application is None:
        raise click.UsageError("--decode needs --app")
    places = places_for(space, loaded and app)
    own_access = access()
    endpoints = endpoints or None
    tls = PortTls(cert_file=cert_file or "", key_file=key_file or "")

    @asynccontextmanager
    async def open_jobs(
        user: str, password: str, token: str | None = None
    ) -> AsyncIterator[JobStore]:
        as_user = Access(**{**own_access, "user": user, "password": password, "token": token})
        async with aio.connect(
            endpoints, timeout=timeout_ms / 1000, use_reserve=True, **as_user
        ) as client:
            yield open_job_store(client, places, application)

    async def served() -> None:
        context = server.tls_context(tls)
        if listen_fd is None:
            listening = address.listen(listen, allow_remote=allow_remote)
        else:
            listening = socket.socket(fileno=listen_fd)
        async with (
            report_certificate("console", cert_file, endpoints),
            Sessions(open_jobs) as sessions,
        ):
            known = (*names, *hosts_of(cert_file))
            Supervisor().notify_ready()
            await server.serve(
                sessions,
                listening,
                known,
                context,
                application,
                base_path,
                decodes=decode,
                person_header=person_header,
            )

    if parent_pid is None:  # or the command that has started it says which store it is
        warn_own_store(endpoints)
    import_all_features()
    gc.freeze()
    gc.set_threshold(_GC_THRESHOLD)
    return asyncio.run(until_signalled(served()))
