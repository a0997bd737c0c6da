"""Error message hints that give the equivalents of Celery's options."""

import re

_BACKOFF = "Use retry=Exponential(base_seconds=..., cap_seconds=..., jitter=...). Exponential backoff is the default."
_ATTEMPTS = (
    "Use 'max_attempts', which is max_retries + 1 because it includes the first attempt. For max_retries=3, write "
    "max_attempts=4."
)
_ACKNOWLEDGED = "Remove it. A job is always acknowledged after it has run, and is retried if its worker dies."
_JSON = "Remove it. Arguments and results are always stored as JSON."
_ROUTING = "Use queue=... or PGBROKER['ROUTES']."

#: Options of Celery's task decorator and of ``apply_async()``.
JOB_HINTS = {
    "acks_late": _ACKNOWLEDGED,
    "acks_on_failure_or_timeout": _ACKNOWLEDGED,
    "autoretry_for": "Use @job(retry_on=...). Without it, every exception is retried.",
    "base": "Use @job(on_failure=..., on_dead=...) for hooks, or PGBROKER['MIDDLEWARE'] for code around handlers.",
    "bind": "Remove bind=True and replace the handler's 'self' parameter with 'ctx', as in def handler(ctx, order_id).",
    "compression": _JSON,
    "countdown": "Set it when you enqueue the job, with handler.using(delay=...).",
    "default_retry_delay": "Use retry=Constant(seconds), such as retry=Constant(180).",
    "dont_autoretry_for": "Use @job(no_retry_on=...).",
    "eta": "Set it when you enqueue the job, with handler.using(run_at=...).",
    "exchange": _ROUTING,
    "expires": "Set it when you enqueue the job, with handler.using(expires=...).",
    "headers": "Use correlation_id=... when you enqueue the job, or add headers with PGBROKER['MIDDLEWARE'].",
    "ignore_result": "For ignore_result=True, write @job(store_result=False).",
    "link": "Use chain(first.s(...), second.s(...)).enqueue().",
    "link_error": "Use @job(on_dead=...), or group(handler.s(...), on_failed=callback.s(...)).enqueue().",
    "max_retries": _ATTEMPTS,
    "reject_on_worker_lost": _ACKNOWLEDGED,
    "retry_backoff": _BACKOFF,
    "retry_backoff_max": _BACKOFF,
    "retry_jitter": _BACKOFF,
    "retry_kwargs": f"{_ATTEMPTS} For countdown, use retry=Constant(seconds).",
    "retry_policy": "Use retry=... for the delay between attempts. Enqueueing is a database write and isn't retried.",
    "routing_key": _ROUTING,
    "serializer": _JSON,
    "soft_time_limit": "Use timeout=..., and clean up in a finally block. There is only one time limit.",
    "task_id": "The database assigns job IDs. To prevent duplicates, use handler.using(idempotency_key=...).",
    "track_started": "Remove it. A job that has started always has the state 'running'.",
}

_CRON = "Put it in the cron expression, such as '30 7 * * mon-fri' (minute, hour, day of month, month, day of week)."
_ARGUMENTS = "Use 'arguments', a dict of the handler's arguments by name."

#: Keys of a beat schedule entry and arguments of ``crontab()``.
SCHEDULE_HINTS = {
    "args": _ARGUMENTS,
    "kwargs": _ARGUMENTS,
    "max_retries": _ATTEMPTS,
    "options": "Set options such as 'queue' and 'expires' directly on the schedule.",
    "schedule": "Use 'cron' with a cron expression, or 'every' with a number of seconds.",
    "task": "Use 'job' with the name of the job type.",
    "timezone": "Use 'tz'.",
    **dict.fromkeys(("minute", "hour", "day_of_month", "month_of_year", "day_of_week"), _CRON),
}

_RATE = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,3})?)(?:/([smh]))?")
_SECONDS = {"s": 1, "m": 60, "h": 3_600}


def suggest_rate_limit(value: object) -> str:
    """Return a sentence with the ``RateLimit`` for a rate such as ``"10/m"``, or an empty string for other values."""
    match = _RATE.fullmatch(value) if isinstance(value, str) else None
    from fractions import Fraction  # noqa: PLC0415

    if match is None or not (rate := Fraction(match[1])):
        return ""
    per = _SECONDS[match[2] or "s"] * rate.denominator
    return f"Write rate_limit=RateLimit({rate.numerator}, per={per}). The limit is shared by all workers."
