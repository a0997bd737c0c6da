"""Error message hints that give the equivalents of options and methods in Celery, Dramatiq, Huey and RQ."""

import re
from collections.abc import Callable, Mapping
from typing import NoReturn

_BACKOFF = "Use retry=Exponential(base_seconds=..., cap_seconds=..., jitter=...). The default delays also grow."
#: Options that count retries, where ``max_attempts`` counts attempts.
_RETRY_COUNTS = {
    name: f"Use 'max_attempts', which is {name} + 1 because it includes the first attempt. For {name}=3, write "
    "max_attempts=4."
    for name in ("max_retries", "max_retry", "num_retries", "retries", "retry_count", "retry_limit", "retry_max")
}
_CONSTANT = "Use retry=Constant(seconds), such as retry=Constant(180)."
_EXPIRES = "Set it when you enqueue the job, with handler.using(expires=...)."
_ID = "The database assigns job IDs. To prevent duplicates, use handler.using(idempotency_key=...)."
_LINK = "Use chain(first.s(...), second.s(...)).enqueue()."
_RETENTION = "Use PGBROKER['RETENTION'] to set how long finished jobs and their results are kept."
_ACKNOWLEDGED = (
    "Remove it. A job is acknowledged after it has run, and is retried if its worker dies. To never run a job twice, "
    "use @job(at_most_once=True)."
)
_JSON = "Remove it. Arguments and results are always stored as JSON."
_ROUTING = "Use queue=... or PGBROKER['ROUTES']."

#: Options of Celery's task decorator and of ``apply_async()``, followed by those of the other libraries.
JOB_HINTS = {
    **_RETRY_COUNTS,
    "acks_late": _ACKNOWLEDGED,
    "acks_on_failure_or_timeout": _ACKNOWLEDGED,
    "autoretry_for": "Use @job(retry_on=...). Without it, every exception is retried.",
    "base": "Use @job(on_failure=..., on_dead=...) for hooks, or PGBROKER['MIDDLEWARE'] for code around handlers.",
    "bind": "Remove bind=True and replace the handler's 'self' parameter with 'ctx', as in def handler(ctx, order_id).",
    "compression": _JSON,
    "countdown": "Set it when you enqueue the job, with handler.using(delay=...).",
    "default_retry_delay": _CONSTANT,
    "dont_autoretry_for": "Use @job(no_retry_on=...).",
    "eta": "Set it when you enqueue the job, with handler.using(run_at=...).",
    "exchange": _ROUTING,
    "expires": _EXPIRES,
    "headers": "Use correlation_id=... when you enqueue the job, or add headers with PGBROKER['MIDDLEWARE'].",
    "ignore_result": "For ignore_result=True, write @job(store_result=False).",
    "link": _LINK,
    "link_error": "Use @job(on_dead=...), or group(handler.s(...), on_failed=callback.s(...)).enqueue().",
    "reject_on_worker_lost": _ACKNOWLEDGED,
    "retry_backoff": _BACKOFF,
    "retry_backoff_max": _BACKOFF,
    "retry_jitter": _BACKOFF,
    "retry_kwargs": f"{_RETRY_COUNTS['max_retries']} For countdown, use retry=Constant(seconds).",
    "retry_policy": "Use retry=... for the delay between attempts. Enqueueing is a database write and isn't retried.",
    "routing_key": _ROUTING,
    "serializer": _JSON,
    "soft_time_limit": "Use timeout=..., and clean up in a finally block. There is only one time limit.",
    "task_id": _ID,
    "track_started": "Remove it. A job that has started always has the state 'running'.",
    "at_front": "Use priority=..., where higher runs first.",
    "context": "Remove it and add a 'ctx' parameter to the handler, as in def handler(ctx, order_id).",
    "failure_ttl": _RETENTION,
    "job_id": _ID,
    "max_age": _EXPIRES,
    "max_backoff": _BACKOFF,
    "min_backoff": _BACKOFF,
    "on_retry_exhausted": "Use @job(on_dead=...).",
    "on_success": _LINK,
    "result_ttl": _RETENTION,
    "retry_delay": _CONSTANT,
    "retry_interval": _CONSTANT,
    "retry_when": "Use @job(retry_on=...) or @job(no_retry_on=...), or raise Discard in the handler.",
    "store_results": "Use @job(store_result=...).",
    "throws": "Use @job(no_retry_on=...).",
    "ttl": _EXPIRES,
}

_CRON = "Put it in the cron expression, such as '30 7 * * mon-fri' (minute, hour, day of month, month, day of week)."
_ARGUMENTS = "Use 'arguments', a dict of the handler's arguments by name."

#: Keys of a beat schedule entry and arguments of ``crontab()``.
SCHEDULE_HINTS = {
    **_RETRY_COUNTS,
    "args": _ARGUMENTS,
    "kwargs": _ARGUMENTS,
    "options": "Set options such as 'queue' and 'expires' directly on the schedule.",
    "retry": "Set the retry policy on the job type, with @job(retry=...).",
    "schedule": "Use 'cron' with a cron expression, or 'every' with a number of seconds.",
    "task": "Use 'job' with the name of the job type.",
    "timezone": "Use 'tz'.",
    **dict.fromkeys(("minute", "hour", "day_of_month", "month_of_year", "day_of_week"), _CRON),
}

#: Methods of a task, for the object that ``@job`` returns.
JOB_TYPE_ATTRIBUTE_HINTS = {
    **dict.fromkeys(("si", "signature", "subtask", "message"), "Use .s(...), which never receives earlier results."),
    **dict.fromkeys(("send", "delay", "delay_on_commit"), "Use .enqueue(...), which commits with your transaction."),
    **dict.fromkeys(
        ("apply_async", "apply_async_on_commit", "send_with_options", "set"), "Use .using(...).enqueue(...)."
    ),
    **dict.fromkeys(("apply", "run", "call_local"), "To run the handler in this process, call the job type directly."),
    **dict.fromkeys(("map", "starmap", "chunks"), "Use .enqueue_many(...), or group() with a .s(...) for each job."),
    "AsyncResult": "Use JobHandle(job_id).",
    "request": "Add a 'ctx' parameter to the handler, and use ctx.id or ctx.attempt.",
    "retry": "Use 'raise Retry(after=...)' in the handler.",
    "schedule": "Use .using(delay=...) or .using(run_at=...), then .enqueue(...).",
    "update_state": "Add a 'ctx' parameter to the handler, and call ctx.progress(...).",
}

#: Methods of a signature, chain, group or chord.
STEP_ATTRIBUTE_HINTS = {
    **dict.fromkeys(("delay", "apply_async", "run"), "Use .enqueue() instead."),
    **dict.fromkeys(("link", "then"), _LINK),
    **dict.fromkeys(("link_error", "on_error"), JOB_HINTS["link_error"]),
    "get": "Call .enqueue() first, which returns a handle.",
    "set": "Set options before the arguments, with handler.using(...).s(...).",
}

#: Methods of a task's result, for ``JobHandle``.
HANDLE_ATTRIBUTE_HINTS = {
    **dict.fromkeys(
        ("get", "get_result", "join", "return_value"),
        "Use .wait(timeout=...) to wait for the result, or .result() if the job has finished.",
    ),
    **dict.fromkeys(("ready", "is_finished"), "Use .status().is_finished, which is also true if the job failed."),
    **dict.fromkeys(("failed", "is_failed"), "Use .status() is JobState.DEAD."),
    **dict.fromkeys(("state", "get_status"), "Use .status()."),
    **dict.fromkeys(("revoke", "abort"), "Use .cancel()."),
    **dict.fromkeys(("task_id", "job_id", "message_id"), "Use .id."),
    "forget": _RETENTION,
    "info": "Use .progress() or .result().",
    "is_revoked": "Use .status() is JobState.CANCELLED.",
    "successful": "Use .status() is JobState.COMPLETED.",
}

#: Methods of a group's result, for ``RunGroupHandle``.
GROUP_HANDLE_ATTRIBUTE_HINTS = {
    **dict.fromkeys(
        ("get", "get_results", "join", "result", "wait"),
        "Use .results() for the results so far. To wait for all of them, use chord(...).enqueue().wait().",
    ),
    "completed_count": "Use .progress().completed.",
    "failed": "Use .status() is GroupState.FAILED.",
    "ready": "Use .status() is not GroupState.OPEN.",
    **dict.fromkeys(("revoke", "cancel"), "Use cancel_group(handle.id, actor=...)."),
    "state": "Use .status().",
    "successful": "Use .status() is GroupState.COMPLETED.",
}

_RATE = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,3})?)(?:/([smh]))?")
_SECONDS = {"s": 1, "m": 60, "h": 3_600}


def make_getattr(hints: Mapping[str, str]) -> Callable[[object, str], NoReturn]:
    """Return a ``__getattr__`` method that adds a hint to the ``AttributeError`` for the names in ``hints``.

    Assign it under ``if not TYPE_CHECKING``, or type checkers accept any attribute.
    """

    def raise_missing(self: object, name: str) -> NoReturn:
        message = f"{type(self).__name__!r} object has no attribute {name!r}"
        if name in hints:
            # name=None stops tracebacks from adding their own guess, such as "Did you mean: 'retry_on'?".
            raise AttributeError(f"{message}. {hints[name]}", name=None)
        raise AttributeError(message)

    return raise_missing


def suggest_attempts(retry: object) -> str:
    """Return a sentence to append if ``retry=`` was given a number of retries or a boolean, or an empty string."""
    if not isinstance(retry, int):
        return ""
    return " To set the number of retries, use max_attempts, which includes the first attempt. 1 turns retries off."


def suggest_rate_limit(value: object) -> str:
    """Return a sentence with the ``RateLimit`` for a rate such as ``"10/m"``, or an empty string for other values."""
    match = _RATE.fullmatch(value) if isinstance(value, str) else None
    from fractions import Fraction  # noqa: PLC0415

    if match is None or not (rate := Fraction(match[1])):
        return ""
    per = _SECONDS[match[2] or "s"] * rate.denominator
    return f"Write rate_limit=RateLimit({rate.numerator}, per={per}). The limit is shared by all workers."
