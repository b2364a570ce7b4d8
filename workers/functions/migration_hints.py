"""Suggests coord's equivalents for names from Celery, RQ, Huey, Dramatiq, arq and APScheduler."""

from collections.abc import Collection, Iterable, Mapping
from typing import Any
lazy from difflib import get_close_matches

from coord.errors import Misuse


def _index_hints_by_name(names_by_hint: Mapping[str, str]) -> dict[str, str]:
    return {name: hint for hint, names in names_by_hint.items() for name in names.split()}


OF_APP = _index_hints_by_name(
    {
        "declare a job with @app.job": "task db_task actor shared_task",
        'write @app.periodic("0 3 * * *") above @app.job': (
            "periodic_task db_periodic_task scheduled_job add_job add_periodic_task cron"
        ),
        "write function.enqueue(...)": "send_task enqueue_job enqueue_call delay",
        "write function.options(delay=60).enqueue(...), or at=": "enqueue_in enqueue_at",
        "app.workers() lists the live workers": "control ping",
        "write app.handle(job_id)": "fetch_job AsyncResult result",
        'write App(include=["shop.mail"])': "autodiscover_tasks",
        "write app.configure(endpoints)": "conf config_from_object",
        "write coord.integrations.flask.init_app(app, flask_app)": "init_app",
        "run tests in Kit(app, eager=True)": "immediate",
    }
)
OF_FUNCTION = _index_hints_by_name(
    {
        "write function.enqueue(...)": "delay send defer kiq queue",
        "write function.options(delay=60, queue=...).enqueue(...)": (
            "apply_async send_with_options schedule configure using"
        ),
        "write function.call(...)": "s si message",
        "call the function itself": "call_local apply run fn",
    }
)
OF_HANDLE = _index_hints_by_name(
    {
        "write handle.result()": "get get_result return_value",
        "write handle.status().state": "state ready get_status is_finished is_failed successful",
        "write handle.cancel()": "revoke abort",
        "write handle.id": "get_id job_id task_id",
        "write handle.progress(), for what the job reports with ctx.progress(...)": "meta info",
    }
)
_OPTIONS = _index_hints_by_name(
    {
        "write max_attempts, which counts the first try too": "retries max_retries retry max_tries",
        "write backoff=Backoff(base=10)": "retry_delay default_retry_delay retry_backoff",
        "every exception is retried, except those in no_retry_for": "autoretry_for",
        "write delay": "countdown _defer_by",
        "write at": "eta run_at _defer_until",
        "write hard_limit": "timeout job_timeout time_limit",
        "write soft_limit": "soft_time_limit",
        "write expires_after": "expires ttl",
        "write queue": "queue_name",
        "write unique=Unique(key=...)": "job_id _job_id task_id",
        "give the function a first parameter `ctx: Context`": "bind context",
    }
)
_SETTINGS = _index_hints_by_name(
    {
        "coord needs no broker; omit this argument, or pass endpoints": (
            "broker broker_url backend result_backend connection url host redis_settings"
        ),
        "run tests in Kit(app, eager=True)": "immediate eager is_async task_always_eager",
    }
)
_NO_FLASK_CONTEXT = "Working outside of application context"
_FLASK_HINT = (
    "For jobs to run in a Flask application context, call coord.integrations.flask.init_app in the"
    " application factory, and pass -A the module that calls that factory when it is imported."
)


def add_setup_hint(error: BaseException) -> None:
    """Add a note to a job's exception if it shows that the web framework was not set up."""
    lacks_context = type(error) is RuntimeError and str(error).startswith(_NO_FLASK_CONTEXT)
    if lacks_context and _FLASK_HINT not in getattr(error, "__notes__", ()):
        error.add_note(_FLASK_HINT)


def missing_attribute(owner: object, name: str, hints: Mapping[str, str]) -> Any:
    """Raise the error for an attribute that was not found, with a hint if there is one."""
    if name not in hints:
        return object.__getattribute__(owner, name)  # raises, also the error of a property
    # With `obj`, Python would add a guess of its own.
    raise AttributeError(f"{type(owner).__name__} has no {name!r}; {hints[name]}", obj=None)


def refuse_foreign_options(given: Mapping[str, object]) -> None:
    """Raise Misuse for an option of another library."""
    if isinstance(given.get("retry_for"), type | list | tuple | set):
        detail = f'retry_for takes a duration such as "6h"; {_OPTIONS["autoretry_for"]}'
        raise Misuse(detail)
    for name in given:
        if name in _OPTIONS:
            raise Misuse(f"no option {name!r}; {_OPTIONS[name]}")


def refuse_unknown_settings(given: Iterable[str], known: Collection[str]) -> None:
    """Raise Misuse for an argument that `App` does not take."""
    for name in given:
        if name not in known:
            close_matches = get_close_matches(name, known, n=1)
            fallback_hint = (
                f"write {close_matches[0]}"
                if close_matches
                else f"valid arguments: {', '.join(known)}"
            )
            detail = f"App has no argument {name!r}; {_SETTINGS.get(name, fallback_hint)}"
            raise Misuse(detail)
