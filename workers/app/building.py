"""Builds the job to enqueue from a checked call: computes its times, limits and unique key.

All functions are pure; the time is passed in.
"""

import hashlib

import msgspec

from coord.errors import ErrorCode, error_from
from coord.workers.app.options import ARGS, JobOptions, Unique
from coord.workers.app.templates import filled, limit_names
from coord.workers.model.job import Job
from coord.workers.store.new_job import NewJob, WhenTaken

HASH_CHARS = 32
_encoder = msgspec.json.Encoder(order="deterministic")


def new_job(
    name: str,
    options: JobOptions,
    args: dict[str, object],
    now_unix_ms: int,
    *,
    checked: bool = False,
) -> NewJob:
    """Return the job to enqueue.

    Args:
        name: the name of the job function.
        options: the options of the job.
        args: the checked arguments, in plain form.
        now_unix_ms: the current time, from which delays and periods are counted.
        checked: whether the arguments were checked against the function.

    Raises:
        BadArguments: a template names an argument that was not given.
        Misuse: a template gives an invalid name for a limit, or the job would expire before it is
            due.
    """
    unique = options.unique
    job = Job(
        name,
        args,
        options.tags,
        created_unix_ms=now_unix_ms,
        due_unix_ms=_due(options, now_unix_ms),
        expires_unix_ms=_after(now_unix_ms, options.expires_after_ms),
        attempts_max=options.attempts_max,
        backoff=options.backoff,
        soft_limit_ms=options.soft_limit_ms,
        hard_limit_ms=options.hard_limit_ms,
        total_limit_ms=options.total_limit_ms,
        result_ttl_ms=options.result_ttl_ms,
        unique=_unique_hash(name, options.queue, unique, args) if unique else "",
        unique_until_unix_ms=_after(now_unix_ms, unique.window_ms) if unique else 0,
        limits=limit_names(name, options.limits, args),
        group=options.group,
        checked=checked,
    )
    if 0 < job.expires_unix_ms <= job.due_unix_ms:
        early_ms = job.due_unix_ms - job.expires_unix_ms
        detail = f"job {name}: it expires {early_ms} ms before it is due, so it could never run"
        raise error_from(ErrorCode.INVALID_OPTION, detail)
    policy = unique.policy if unique else WhenTaken.REJECT
    return NewJob(options.queue, job, options.priority, policy, unique.wait_max_ms if unique else 0)


def _due(options: JobOptions, now_unix_ms: int) -> int:
    if options.at is not None:
        return max(0, round(options.at.timestamp() * 1000))
    return _after(now_unix_ms, options.delay_ms)


def _after(now_unix_ms: int, span_ms: int) -> int:
    return now_unix_ms + span_ms if span_ms else 0


def _unique_hash(name: str, queue: str, unique: Unique, args: dict[str, object]) -> str:
    if callable(unique.key):
        key = str(unique.key(**args)).encode()
    elif unique.key == ARGS:
        key = _encoder.encode(args)
    else:
        key = filled(name, unique.key, args).encode()
    within = {"job": name, "queue": queue, "space": ""}[unique.scope]
    scoped = f"{unique.scope}:{within}".encode() + b"\0" + key
    return hashlib.sha256(scoped).hexdigest()[:HASH_CHARS]
