"""``ContextLogFilter``: every log record of a handler, by whatever logger, says which job it belongs to."""

import logging

from django_pgbroker.worker.handlers.context import current_job

_NAMES = {
    "job": "job_id",
    "job_type": "job_type",
    "attempt": "attempt",
    "tenant": "tenant",
    "correlation_id": "correlation_id",
}


class ContextLogFilter(logging.Filter):
    """A logging filter that adds `job_id`, `job_type`, `attempt`, `tenant` and `correlation_id` to log records.

    Outside a job the values are `"-"`. Existing attributes are kept. The values are also added to `record.fields`.
    """

    def filter(self, record: logging.LogRecord) -> bool:
        """Called by logging for every record; lets all pass."""
        ctx = current_job()
        fields = ctx.log_fields if ctx else {}
        for name, attribute in _NAMES.items():
            if not hasattr(record, attribute):
                setattr(record, attribute, fields.get(name, "-"))
        if ctx:
            record.fields = {**fields, **getattr(record, "fields", {})}
        return True
