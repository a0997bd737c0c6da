"""A logging filter that adds the running job's fields to the records of any logger."""

import logging
from collections.abc import Mapping

from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.worker.handlers.context import current_job

#: The field behind each attribute of a record.
_ATTRIBUTES = {name: name for name in JobIdentity._fields} | {"job_id": "job"}


class ContextLogFilter(logging.Filter):
    """A logging filter that adds a job's fields to log records, so that a format can use them. Add it to a handler.

    It sets `job` (also as `job_id`), `job_type`, `queue`, `tenant`, `attempt`, `worker` and `correlation_id`. They
    describe the job that an event is about, or else the running job. Otherwise they are `"-"`. Existing attributes are
    kept. The running job's values are also added to `record.fields`.
    """

    def filter(self, record: logging.LogRecord) -> bool:
        ctx = current_job()
        fields = ctx.log_fields if ctx else {}
        # Another library may use the name for something else.
        if isinstance(own := getattr(record, "fields", {}), Mapping):
            fields = {**fields, **own}
            if ctx:
                record.fields = fields
        for attribute, name in _ATTRIBUTES.items():
            if not hasattr(record, attribute):
                setattr(record, attribute, fields.get(name, "-"))
        return True
