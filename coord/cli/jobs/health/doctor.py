"""`coord doctor`: find problems, explain them, and write a report."""

from pathlib import Path

import attrs
import click

from coord.celery.overview import celery_holds
from coord.cli.jobs.declarations.apply_source import of_application
from coord.cli.jobs.parts.application import named_app
from coord.cli.jobs.parts.job_store import with_job_store
from coord.cli.output import Format, Table, print_result, write_out
from coord.doctor.finding import Finding, Severity, Subject, see, warning
from coord.errors import CoordError, NotDone
from coord.process.exit_codes import ExitCode
from coord.workers.declarations.store import ManifestStore
from coord.workers.doctor.facts import Facts, find_facts, with_failures
from coord.workers.doctor.findings import findings, is_healthy
from coord.workers.doctor.isolation import Isolation
from coord.workers.doctor.problems import find_approval_findings
from coord.workers.doctor.report import document, lines, write_archive
from coord.workers.functions.catalog import Catalog
from coord.workers.jobs.queries.error_groups import with_whole_lines
from coord.workers.jobs.store import JobStore


@click.command(name="doctor")
@click.option(
    "--out",
    type=click.Path(dir_okay=False, writable=True, path_type=Path),
    help="Also write a report to this .tar.gz.",
)
@click.option(
    "--with-values",
    is_flag=True,
    help="Include user data in the report: arguments and results of jobs, causes, messages, "
    "reasons.",
)
@click.option(
    "--compare",
    is_flag=True,
    help="Compare all of the members' data, instead of only the next 8 MiB.",
)
@write_out()
@with_job_store
async def doctor(
    store: JobStore, form: Format, out: Path | None, with_values: bool, compare: bool
) -> None:
    """Check members, workers, queues, schedules, limits, roles and security for problems.

    The exit code is 0 if there are no errors or warnings, and 1 otherwise. The command changes
    nothing.

    \b
    Example:
        coord doctor
        coord doctor --out report.tar.gz
    """
    facts = await find_facts(store, compare_all=compare)
    isolation = Isolation(store.job_space)
    unstored = list[Finding]()
    approvals = list[Finding]()
    if facts.overview is not None:
        overview = facts.overview
        approvals = await isolation.read("approvals", _note_approvals(store, facts), [])
        of_celery = await isolation.read("celery_holds", _read_celery_holds(store), [])
        if with_values:
            reading = with_whole_lines(store.job_space, overview.errors)
            errors = await isolation.read("error_lines", reading, list(overview.errors))
            overview = attrs.evolve(overview, errors=tuple(errors))
        facts = attrs.evolve(facts, holds=(*facts.holds, *of_celery), overview=overview)
        unstored = await _find_unstored_declarations(store)
    all_findings = findings(with_failures(facts, isolation))
    problems = sum(finding.severity is not Severity.NOTE for finding in all_findings)
    all_findings[problems:problems] = unstored + approvals
    endpoints = click.get_current_context().params.get("endpoints")
    report = document(facts, all_findings, endpoints, with_values=with_values)
    rows = ((finding.severity.value, finding.about, finding.text) for finding in all_findings)
    print_result(
        form,
        report,
        lambda: lines(all_findings, with_values=with_values),
        Table(("severity", "about", "finding"), rows),
    )
    if out is not None:
        try:
            write_archive(out, list(lines(all_findings, with_values=with_values)), report)
        except OSError as error:
            raise NotDone(f"{out} cannot be written: {error.strerror}") from None
        click.echo(f"wrote {out}", err=True)
    if not is_healthy(all_findings):
        raise click.exceptions.Exit(ExitCode.NOT_DONE)


async def _note_approvals(store: JobStore, facts: Facts) -> list[Finding]:
    """Return the waiting approvals as notes, because waiting for a person is not a problem."""
    waiting = await find_approval_findings(store.job_space, facts)
    return [attrs.evolve(finding, severity=Severity.NOTE) for finding in waiting]


async def _read_celery_holds(store: JobStore) -> list[str]:
    return [
        f"in Celery's space {prefix.decode()}, {why}"
        for prefix, holds in (await celery_holds(store.client)).items()
        for why in holds
        if prefix != store.places.space
    ]


async def _find_unstored_declarations(store: JobStore) -> list[Finding]:
    """Find what the application in -A declares, and neither a worker nor a person has stored."""
    if (loaded := named_app()) is None:
        return []
    manifests = ManifestStore(store, Catalog(loaded.app))
    try:
        sources = await of_application(manifests, loaded.app, {"prune": True})
    except CoordError as error:
        return [warning(Subject("declarations"), f"cannot be compared with the store: {error}")]
    text = f"differs from its declaration in {loaded.path}"
    remedy = see(f"diff -A {loaded.path}")
    changes = (change for source in sources for change in source.changes if change.action != "keep")
    return [warning(Subject(change.kind, change.name), text, remedy=remedy) for change in changes]
