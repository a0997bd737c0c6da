"""A logging filter that adds the running job's fields to the records of any logger."""

import logging

from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.worker.handlers.context import current_job

_NAMES = {name: name for name in JobIdentity._fields} | {"job": "job_id"}


class ContextLogFilter(logging.Filter):
    """A logging filter that adds the running job to log records.

    It sets `job_id`, `job_type`, `queue`, `tenant`, `attempt`, `worker` and `correlation_id`. Outside a job the values
    are `"-"`. Existing attributes are kept. The values are also added to `record.fields`.
    """

    def filter(self, record: logging.LogRecord) -> bool:
        ctx = current_job()
        fields = ctx.log_fields if ctx else {}
        for name, attribute in _NAMES.items():
            if not hasattr(record, attribute):
                setattr(record, attribute, fields.get(name, "-"))
        if ctx:
            record.fields = {**fields, **getattr(record, "fields", {})}
        return True
