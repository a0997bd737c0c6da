"""Remember which job types have used each database alias in this process, so that they can wait in an outage."""

from functools import cache
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created

from django_pgbroker.domain.queue_settings import IDS_PER_DATABASE
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.refusals import JobTypeKey
from django_pgbroker.runtime.db.django_connections import extend_cursors
from django_pgbroker.runtime.running_job import running_claim

_users: dict[str, set[JobTypeKey]] = {}


def identify_type(claim: ClaimedJob) -> JobTypeKey:
    return claim.id // IDS_PER_DATABASE, claim.job_type_id


def list_users(alias: str) -> list[JobTypeKey]:
    return [*_users.get(alias, ())]


def _note(alias: str) -> None:
    if claim := running_claim.get():
        _users.setdefault(alias, set()).add(identify_type(claim))


@cache
def _make_mixin(alias: str) -> type:
    class Cursor:
        def __init__(self, *args: Any, **options: Any) -> None:
            _note(alias)
            super().__init__(*args, **options)

    return Cursor


def _on_connect(connection: BaseDatabaseWrapper, **_: Any) -> None:
    """Later jobs reuse the connection. Unlike an execute wrapper, a cursor class adds nothing to their tracebacks."""
    if running_claim.get():
        _note(connection.alias)
        extend_cursors(connection, _make_mixin(connection.alias))


connection_created.connect(_on_connect)
