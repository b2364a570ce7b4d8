"""Which rows an outbox accepts. `Outbox.add` and every relay ask the same question."""

from msgspec.structs import replace

from coord.errors import CoordError
from coord.workers.app.call import unique_hash
from coord.workers.facade.app import App
from coord.workers.jobs.calls.isolation import shared_name
from coord.workers.jobs.calls.new_job import NewJob
from coord.workers.jobs.calls.order import with_order
from coord.workers.jobs.fields.templates import limit_names
from coord.workers.jobs.job import Job, own_args
from coord.workers.jobs.operations.ids import is_row_id
from coord.workers.jobs.queries.queue_patterns import best_match


def refusal(app: App, row: str, new: NewJob) -> str:
    """Return why a row reaches beyond the `outbox_queues` of an application; "" if it does not."""
    if (queues := app.outbox_queues) is None:
        return ""
    if not is_row_id(row):  # it becomes part of a key
        return "its id is not 32 hexadecimal digits"
    if best_match(queues, new.queue) is None:
        return f"the queue {new.queue!r:.200} is not in outbox_queues"
    if not (shared := shared_name(new.queue, new.job)):
        return ""
    if app._outbox_queues is not None:
        return f"outbox_queues is set, and {shared}"
    try:
        shared = shared_name(new.queue, _without_declared(app, new))
    except CoordError as error:
        return f"its keys cannot be checked: {error}"
    except Exception as error:  # noqa: BLE001 - the function for a key may raise anything
        return f"its keys cannot be checked: {type(error).__name__}"
    return shared and f"the application is strict, and {shared}, or declare it on the function"


def _without_declared(app: App, new: NewJob) -> Job:
    """Return a job without the keys and the group that its function declares for its arguments."""
    job, codecs = new.job, app.codecs
    if (declared := app._declared_options(job.name)) is None:
        return job
    args = own_args(job.args) if codecs is None else codecs.decode_args(job.name, job.args)
    unique = declared.unique and unique_hash(job.name, new.queue, declared.unique, args, codecs)
    order = limit_names(job.name, with_order((), declared.order), args)
    return replace(
        job,
        unique="" if job.unique == unique else job.unique,
        limits=tuple(each for each in job.limits if each not in order),
        group="" if job.group == declared.group else job.group,
    )
