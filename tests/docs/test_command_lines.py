"""Every `coord` line in a code block is parsed, and those of the guides run, unless excused here.

The tests supply the jobs and files that a page presumes; the last one gets all other pages.
The command reference is not a sequence, and has test_command_examples.py.
"""

import contextlib
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path

import click
import pytest

import coord
from coord.recipes import Instance, blocking
from coord.workers import App, Encryption, Flow, Job, State
from docs.site.commands import commands
from tests.docs.command_lines import CommandLines, command_lines, parse
from tests.docs.pages import ROOT, TUTORIALS, blocks
from tests.docs.snippets import Snippets
from tests.docs.stubs import job, steps

pytestmark = pytest.mark.usefixtures("isolated")
ONLY_PARSED = {
    r"^docs/operations/backup.md": "its times are examples; tests/coord/backup runs the commands",
    r"^docs/operations/(cluster|recovery)": (
        "tests/integration/cluster/test_operations.py runs its scripts"
    ),
    r": member (invite|join|start|restart|rejoin|restore|leave)": "tests/integration has machines",
    r": user sync|^docs/operations/users.md: (user passwd app|server connection)": (
        "tests/integration/deployment/test_server_passwords.py has servers"
    ),
    r"^docs/guide/hosted.md: server connection": "it needs a prepared server",
    r"^docs/guide/production.md: doctor": "it needs a deployed application",
    r"^docs/guide/first-server.md|^docs/commands/server.md: server set-up": (
        "tests/integration/deployment/test_real_servers.py types its lines"
    ),
    r": backup restore-queue": "its time is an example; tests/integration/cluster runs the command",
    r"^deploy/": "it needs Kubernetes",
    r"^benchmarks/|^docs/commands/bench": "it is a measurement",
    r": (alerts|serve|up|dev|console|gateway|worker start)\b": "it runs until it is stopped",
    r"^docs/commands/.*( follow |--follow|--watch|--count 0|--console|keep-alive \w)": "the same",
    r"^docs/commands/.*: (watch|top$|service register)": "the same",
    r": demo index$": "the other examples of this command run the same code",
    r"://|--host |--endpoints|^docs/operations/tls.md: member": "it involves another machine",
    r"[ =]/": "it uses files outside the current folder",
}
"""Patterns of `PAGE: LINE`, and why such lines do not run here."""
PAGES = {
    path.relative_to(ROOT).as_posix(): path.read_text()
    for pattern in ("*.md", "benchmarks/*.md", "deploy/**/*.md", "docs/**/*.md", "examples/*.md")
    for path in sorted(ROOT.glob(pattern))
    if path not in TUTORIALS
}
for words, command in commands():  # the examples in the help belong to the command's page
    for example in re.findall(r"(?s)\x08\n(.*?)(?:\n\n|\Z)", command.help or ""):
        name = f"docs/commands/{words.split()[0]}.md"
        PAGES[name] = f"{PAGES.get(name, '')}\n```\n{example}\n```\n"
LINES = {name: on_page for name, text in PAGES.items() if (on_page := command_lines(text))}


def runnable(name: str) -> list[str]:
    return [each for each in LINES[name] if not re.search("|".join(ONLY_PARSED), f"{name}: {each}")]


UNCLAIMED = {name for name in LINES if runnable(name) and not name.startswith("docs/commands/")}


def runs(*names: str) -> pytest.MarkDecorator:
    UNCLAIMED.difference_update(names)
    return pytest.mark.parametrize("name", names)


@pytest.fixture
def lines(name, request) -> Iterator[CommandLines]:
    failed = request.session.testsfailed
    found = CommandLines((ROOT / name).read_text(), runnable(name))
    yield found
    assert not found.pending or request.session.testsfailed > failed


@pytest.fixture
def page(name, lines, shop, tmp_path, monkeypatch) -> Iterator[Snippets]:
    """The Python of the page. Its commands share the store, the clock and the worker of its kit."""
    with contextlib.closing(Snippets(ROOT / name, tmp_path)) as snippets:

        def work() -> None:
            shop.app = snippets.module.app
            snippets.kit.run()

        monkeypatch.setitem(sys.modules, "page", snippets.module)
        snippets.given(app=shop.app)
        snippets.enter_kit()
        lines.work = work
        lines.use_kit(lambda: snippets.kit, monkeypatch)
        yield snippets


@pytest.mark.parametrize("name", LINES)
def test_every_line_is_a_valid_command(name, monkeypatch):
    for kind in (click.Path, click.File):
        monkeypatch.setattr(kind, "convert", lambda _, path, *rest: path)  # it need not exist
    for line in LINES[name]:
        parse(line)


@pytest.mark.parametrize("line", ["limit sett a", "limit set", "limit list a", "get a -w jason"])
def test_an_invalid_line_is_noticed(line):
    with pytest.raises(click.UsageError):
        parse(line)


def test_a_line_that_fails_is_noticed():
    with pytest.raises(AssertionError, match="COORD_ENDPOINTS"):
        CommandLines("", ["get a"]).run()


def test_commands_are_found_in_both_kinds_of_blocks_but_not_in_sentences():
    text = "coord is\n\n    ls | coord a \\\n    '#' # b\n\n```\n$ coord d \"$(coord c)\" &\n```\n"
    assert command_lines(text) == ["a     '#'", "c", 'd "$(coord c)"']


@runs("docs/jobs/apply.md")
def test_a_changed_file_keeps_the_edit_of_an_operator(page, lines):
    file = Path("shop.yaml")
    file.write_text(blocks(page.text)[0].text)
    page.given(app=App())  # the usual `push` has no audience
    page.enter_kit()
    lines.run("schedule set")
    lines.run("apply")
    file.write_text(file.read_text().replace("Good morning", "Hello"))
    assert f"$ coord apply shop.yaml\n{lines.run('diff -A')}```" in page.text
    Path("shop.py").write_text(
        "from coord.workers import App, Limit\napp = App(endpoints='ipc://unused')\n"
        "app.declare_limit('bank', Limit(concurrency=1))"
    )
    del sys.modules["shop"]
    assert "+ limit bank" in lines.run()
    sys.modules["shop"].app.close()


@runs("docs/jobs/declarations.md")
def test_a_submitted_job_gets_its_declared_queue(page, lines):
    paid = []

    @page.run().app.job(name="pay")
    def pay(amount: Decimal) -> None:
        paid.append(amount)

    assert lines.run().startswith("billing:")
    page.kit.run()
    assert paid == [Decimal("12345678901234567.89")] * 2


@runs("docs/jobs/codecs.md")
def test_a_waiting_job_is_sealed(page, lines, shop):
    shop.app = App(codecs=[Encryption({1: bytes(32)})])
    job(shop.app, "send", lambda to: 17)
    page.given(app=shop.app)
    page.enter_kit()
    lines.work = lambda: None
    shop.app.jobs.enqueue("default", Job("send", {"to": "ann"}))
    assert "Jobs sealed: 1" in lines.run()


@runs("docs/jobs/durable-functions.md")
def test_a_release_is_checked_and_a_suspension_resolved(page, lines, shop):
    cents = [5]

    @shop.app.job
    def fulfil(flow: Flow) -> int:
        charged = flow.step(abs, cents[0])
        flow.wait("packed")
        return charged

    order = fulfil.enqueue()
    assert "1 checked: 1 continues" in lines.run("resolve", job=order.id)
    cents[0] = 7
    order.signal("packed")
    with pytest.raises(AssertionError, match="is suspended"):
        lines.work()
    lines.work = lambda: None
    lines.run(job=order.id)
    assert order.result() == 5


@runs("docs/jobs/durable-progress.md")
def test_a_durable_function_can_be_inspected(page, lines, shop):
    @shop.app.job
    def fulfil(flow: Flow) -> None:
        flow.set_state("stage", "paid")
        flow.step(steps(call_carrier=None)["call_carrier"])

    assert "call_carrier#1" in lines.run(job=fulfil.enqueue().id)


@runs("docs/jobs/durable-signals.md")
def test_signals_reach_their_functions(page, lines):
    fulfil = page.run().fulfil
    order = fulfil.enqueue(17)
    lines.run(job=fulfil.enqueue(18).id)
    assert order.result() == "shipped"


@runs("docs/jobs/events.md")
def test_the_subscription_is_listed_and_removed(page, lines):
    page.run("webhook")
    assert "page_on_call" in lines.run()


@runs("docs/jobs/limits.md")
def test_a_waiting_job_is_explained(page, lines, shop):
    lines.run("explain")
    limited = shop.send.options(limits=("provider",))
    limited.enqueue("ann")
    assert "provider" in lines.run("remove", job=limited.enqueue("bob").id)
    lines.run()


@runs("docs/jobs/runs.md")
def test_past_days_run(page, lines):
    page.run("app.periodic")
    page.kit.advance(days=324)  # to the day after the latest that the page names
    page.run("start_by")
    lines.run()
    assert page.kit.counts()[State.DONE] >= 16


@runs("docs/integrations/celery.md")
def test_a_schedule_of_beat_can_be_edited(page, lines, shop):
    shop.app.schedule("celery.report", "@daily", shop.publish.call())
    assert "celery.report" in lines.run()


@pytest.mark.integration
@runs("docs/operations/users.md", "docs/integrations/kubernetes.md")
def test_log_ins_can_be_switched_on(lines, own_cluster, monkeypatch):
    for user in ("root", "kube-apiserver"):
        Path(f"{user}.password").write_text("password")
    lines.run("auth enable")
    monkeypatch.setenv("COORD_USER", "root")
    monkeypatch.setenv("COORD_PASSWORD_FILE", "root.password")
    lines.run()


@pytest.mark.integration
@runs("docs/integrations/http-api.md")
def test_a_program_gets_its_token(lines, own_cluster):
    lines.run()


@pytest.mark.integration
@runs("docs/recipes/registry.md")
def test_an_instance_can_be_drained(lines, own_cluster):
    with (
        coord.connect() as client,
        blocking.Registry(client).register("search", Instance("10.0.0.7:80")),
    ):
        lines.run()


@runs(*sorted(UNCLAIMED))
def test_the_commands_of_other_pages_succeed(page, lines):
    lines.run()


@pytest.mark.integration
def test_the_line_for_bash_completes_a_command():
    line = re.search(r"\| bash \| `(.*)`", (ROOT / "docs/commands/README.md").read_text())[1]
    script = f"{line}; COMP_WORDS=(coord job su); COMP_CWORD=2; _coord_completion coord"
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    completed = subprocess.check_output(
        ["bash", "-c", f"{script}; echo $COMPREPLY"], env=os.environ | {"PATH": path}, text=True
    )
    assert completed == "submit\n"
