"""Freeze and move the job queue's clock in tests, by replacing the SQL function ``pgbroker.clock()``."""

from collections.abc import Callable
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Self

from asgiref.sync import sync_to_async
from django.db import connections, transaction
from django.db.models import F, QuerySet, TextField
from django.db.models.functions import Cast
from psycopg import sql
from psycopg.pq import TransactionStatus

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import InvalidOption, InvalidSchedule
from django_pgbroker.domain.schedules.planning import read_definition
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import read_duration, read_time
from django_pgbroker.lazy import lazy_function
from django_pgbroker.models import Job, Schedule
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.operations.schedules.sync import sync_schedules
from django_pgbroker.runtime.db.django_connections import transaction_status
from django_pgbroker.runtime.names import rolling_back_new_names
from django_pgbroker.testing.database import SharedGateway, require_test_databases
from django_pgbroker.testing.project_clock import TRY_LOCK, follow_project_clock, frozen_clocks, sent_times

_DEFINITION = sql.SQL(
    "create or replace function pgbroker.clock() returns timestamptz language sql stable parallel safe as {}"
)

_make_inline_clock: Callable[..., "FrozenClock"] = lazy_function("django_pgbroker.testing.inline.InlineClock")


def freeze_clock(at: datetime | None = None) -> "FrozenClock":
    """Return a context manager that stops the broker's clock. Python's clock is not affected.

    Inside the block, the broker ignores `timezone.now()`. Schedules restart from the frozen time, so none is due until
    you move the clock.

    Args:
        at: A datetime. Defaults to the current time.

    Raises:
        ConfigurationError: The database is not a test database.

    Examples:
        ```python
        with freeze_clock() as clock:
            remind.using(delay=3600).enqueue()
            clock.advance(hours=1)
            run_jobs()
        ```
    """
    make_clock = _make_inline_clock if get_settings().inline else FrozenClock
    return make_clock(None if at is None else read_time("at", at))


class FrozenClock:
    """The clock that `freeze_clock()` returns. Use it in a `with` or `async with` block."""

    def __init__(self, at: datetime | None) -> None:
        self._at = at

    def now(self) -> datetime:
        """Return the broker's time."""
        if self not in frozen_clocks:
            raise InvalidOption("This clock is not frozen. Use it inside 'with freeze_clock() as clock'.")
        # Not cached, because rolling back a test also undoes its moves.
        return read_clock(self._aliases[0])

    def advance(self, duration: timedelta | float = 0, /, **units: float) -> None:
        """Move forward by a timedelta, a number of seconds, or `timedelta()` arguments such as `minutes=5`."""
        seconds = read_duration("duration", duration) + read_duration("duration", timedelta(**units))
        self.move_to(self.now() + timedelta(seconds=seconds))

    def move_to(self, at: datetime) -> None:
        """Move to a datetime. Moving backward restarts the schedules."""
        at = read_time("at", at)
        is_backward = at < self.now()
        for alias in self._aliases:
            set_clock(alias, at)
            if is_backward:
                _restart_schedules(alias)

    async def aadvance(self, duration: timedelta | float = 0, /, **units: float) -> None:
        """Asynchronous version of `advance()`."""
        await sync_to_async(self.advance)(duration, **units)

    async def amove_to(self, at: datetime) -> None:
        """Asynchronous version of `move_to()`."""
        await sync_to_async(self.move_to)(at)

    def __enter__(self) -> Self:
        self._aliases = require_test_databases("freeze_clock")
        follow_project_clock(connections[self._aliases[0]])
        now = read_clock(self._aliases[0])
        self._previous = now if is_frozen() else None
        for alias in self._aliases:
            with SharedGateway(alias).transaction(), rolling_back_new_names(alias):
                set_clock(alias, self._at or now)
                sync_schedules(using=alias)
                _restart_schedules(alias)
        frozen_clocks.append(self)
        return self

    def __exit__(self, *_: object) -> None:
        frozen_clocks.remove(self)
        for alias in self._aliases:
            connection = connections[alias]
            # In a broken transaction, the rollback restores the clock.
            is_broken = connection.in_atomic_block and transaction.get_rollback(alias)
            if not is_broken and transaction_status(connection) != TransactionStatus.INERROR:
                set_clock(alias, self._previous)
                follow_project_clock(connection)
                _restart_schedules(alias)

    async def __aenter__(self) -> Self:
        await sync_to_async(self.__enter__)()
        return self

    async def __aexit__(self, *_: object) -> None:
        await sync_to_async(self.__exit__)()


def is_frozen() -> bool:
    return bool(frozen_clocks)


def set_clock(alias: str, at: datetime | None) -> None:
    """Stop the clock at a time, or with ``None``, restore the function that the migrations create."""
    time = "statement_timestamp()" if at is None else f"timestamptz '{at.isoformat()}'"
    connection = SharedGateway(alias).connection
    connection.execute(f"select {TRY_LOCK}")
    connection.execute(_DEFINITION.format(f" select {time} "))


def adapt_to_moved_time(alias: str, *, syncs_schedules: bool) -> None:
    """Adjust the jobs and schedules that were stored before the test moved ``timezone.now()``.

    Schedules restart if they count from the real time or from a later one. We can't tell when the test moved the time,
    so a run in the current minute counts as due.
    """
    now, schedules = read_clock(alias), Schedule.objects.using(alias)
    # They have no delay, so they must not wait for the time at which they were enqueued.
    blocked = Job.objects.using(alias).filter(state=JobState.BLOCKED, available_at=F("created_at"))
    blocked.filter(available_at__gt=now).update(created_at=now, available_at=now)
    times = schedules.filter(counts_from__lte=now).values_list("id", "updated_at")
    started = [schedule_id for schedule_id, updated_at in times if updated_at in sent_times]
    if syncs_schedules:
        sync_schedules(using=alias)
    others = schedules.exclude(id__in=started)
    _restart(others, now.replace(second=0, microsecond=0) - timedelta.resolution)
    others.update(updated_at=now)


def _restart_schedules(alias: str) -> None:
    """Restart the schedules from now, dropping the runs that were missed since the test database was migrated."""
    _restart(Schedule.objects.using(alias), read_clock(alias))


def _restart(schedules: QuerySet[Schedule], after: datetime) -> None:
    schedules = schedules.filter(is_enabled=True, removed_at=None)
    for schedule_id, definition in schedules.values_list("id", Cast("definition", TextField())):
        # The scheduler reports an invalid definition.
        with suppress(InvalidSchedule):
            first = read_definition(definition).recurrence.next_after(after)
            schedules.filter(id=schedule_id).update(counts_from=after, next_run_at=first, wake_at=first)
