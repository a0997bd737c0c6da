"""Schedule actions racing with ticks, syncs and each other, on two real connections."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from datetime import timedelta
from typing import Any

import pytest
from django.db import connection, transaction

from django_pgbroker import (
    ActionRefused,
    ScheduleExists,
    ScheduleNotFound,
    backfill_schedule,
    create_schedule,
    delete_schedule,
    disable_schedule,
    edit_schedule,
    enable_schedule,
    run_schedule_now,
    sync_schedules,
)
from django_pgbroker.domain.schedules.occurrence_header import name_occurrence
from django_pgbroker.domain.schedules.occurrence_states import OccurrenceState
from django_pgbroker.models import AuditEntry, Schedule
from django_pgbroker.operations.schedules import scheduler
from django_pgbroker.operations.schedules.scheduler import create_due_occurrences
from tests.fixtures.schedules import JOB, NOON
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning

MINUTE = timedelta(minutes=1)
MINUTELY = {"job": JOB, "cron": "* * * * *", "tz": "UTC"}
AT_HALF = {**MINUTELY, "cron": "30 * * * *"}


class BackgroundCall:
    """A call that runs in a thread with its own connection."""

    def __init__(self, rows: Any, call: Callable[[], Any]) -> None:
        self._rows = rows
        self._future: Future[Any] = Future()
        self._is_connected = threading.Event()
        self._thread = threading.Thread(target=self._run, args=[call])
        self._thread.start()

    def _run(self, call: Callable[[], Any]) -> None:
        try:
            connection.ensure_connection()
            self._backend = connection.connection.info.backend_pid
            self._is_connected.set()
            self._future.set_result(call())
        except Exception as error:
            self._future.set_exception(error)
        finally:
            connection.close()

    def wait_until_blocked(self) -> None:
        """Wait until the call is blocked on a lock."""
        assert self._is_connected.wait(60)
        wait_until(lambda: self._future.done() or self._is_blocked(), "the call waits for a lock")
        assert not self._future.done(), f"the call was not blocked: {self._future.exception() or self._future.result()}"

    def result(self) -> Any:
        self._thread.join(60)
        return self._future.result(0)

    def _is_blocked(self) -> bool:
        return bool(self._rows.one("select true from pg_locks where pid = %s and not granted limit 1", self._backend))


@pytest.fixture
def in_background(rows) -> Callable[[Callable[[], Any]], BackgroundCall]:
    return lambda call: BackgroundCall(rows, call)


@pytest.fixture
def due(schedules, rows, monkeypatch) -> int:
    """Create a schedule that is due at noon, with its queue and job type, and raise the tick's lock timeout."""
    monkeypatch.setattr(scheduler, "LOCK_TIMEOUT_MILLISECONDS", 60_000)
    schedules.set_clock(NOON)
    rows.queue("default")
    rows.job_type(JOB)
    return schedules.add(cron="* * * * *", since=NOON)


@contextmanager
def paused_tick(other_gateway: Any, in_background: Any, schedule_id: int) -> Iterator[BackgroundCall]:
    """Pause a tick during the block. It has locked the schedule and waits for an uncommitted job key."""
    with other_gateway.connection.transaction(force_rollback=True):
        other_gateway.connection.execute(
            "insert into pgbroker.job_name (tenant_id, name, job_id)"
            " select tenant_id, %s, 9 from pgbroker.schedule where id = %s",
            [name_occurrence(schedule_id, NOON), schedule_id],
        )
        tick = in_background(lambda: create_due_occurrences("default", 100))
        tick.wait_until_blocked()
        yield tick


def after_the_tick(other_gateway, in_background, schedule_id, act):
    """Run an action that has to wait for a tick in progress, and return its result."""
    with paused_tick(other_gateway, in_background, schedule_id) as tick:
        action_call = in_background(act)
        action_call.wait_until_blocked()
    assert (tick.result().made, tick.result().failed) == (1, [])
    return action_call.result()


def test_timing_edit_waits_for_tick_and_takes_effect_after_it(other_gateway, in_background, schedules, due):
    assert after_the_tick(other_gateway, in_background, due, lambda: edit_schedule("s", AT_HALF, actor="ada"))

    assert schedules.made(due) == [NOON]
    assert schedules.state(due, "next_run_at", "last_run_at", "made_count") == (NOON + 30 * MINUTE, NOON, 1)


def test_argument_edit_waits_for_tick_and_keeps_next_run_time(other_gateway, in_background, schedules, due):
    options = {**MINUTELY, "arguments": {"text": "x"}}
    assert after_the_tick(other_gateway, in_background, due, lambda: edit_schedule("s", options, actor="ada"))

    assert schedules.state(due, "next_run_at", "counts_from") == (NOON + MINUTE, NOON)
    assert schedules.tick().made == 0


def test_disable_waits_for_tick_and_stops_later_occurrences(other_gateway, in_background, schedules, due):
    assert after_the_tick(other_gateway, in_background, due, lambda: disable_schedule("s", actor="ada"))

    schedules.set_clock(NOON + 5 * MINUTE)
    assert schedules.tick().made == 0
    assert schedules.made(due) == [NOON]


def test_manual_run_waits_for_tick_and_sees_its_occurrence(other_gateway, in_background, schedules, due):
    """With the ``skip`` policy, that occurrence causes the manual run to be refused."""
    schedules.edit(due, cron="* * * * *", overlap="skip")
    schedules.rows.run("update pgbroker.schedule set next_run_at = %s, wake_at = %s", NOON, NOON)
    schedules.rows.run("update pgbroker.schedule set counts_from = %s - interval '1 microsecond'", NOON)

    with pytest.raises(ActionRefused, match=mentioning("'s'", "job")):
        after_the_tick(other_gateway, in_background, due, lambda: run_schedule_now("s", actor="ada"))

    assert schedules.made(due) == [NOON]


def test_delete_waits_for_tick_and_keeps_its_job(other_gateway, in_background, schedules, due):
    after_the_tick(other_gateway, in_background, due, lambda: delete_schedule("s", actor="ada"))

    assert not Schedule.objects.exists()
    assert schedules.rows.one("select count(*) from pgbroker.job") == 1
    schedules.set_clock(NOON + 5 * MINUTE)
    assert schedules.tick().made == 0


@pytest.mark.parametrize(
    ("act", "next_run_at"),
    [
        (lambda: edit_schedule("s", AT_HALF, actor="ada"), NOON + 30 * MINUTE),
        (lambda: disable_schedule("s", actor="ada"), NOON),
        (lambda: [disable_schedule("s", actor="ada"), enable_schedule("s", actor="ada")], NOON + MINUTE),
    ],
    ids=["edit", "disable", "enable"],
)
def test_tick_skips_schedule_being_changed_and_does_not_catch_up(in_background, schedules, due, act, next_run_at):
    with transaction.atomic():
        act()
        assert in_background(lambda: create_due_occurrences("default", 100)).result().made == 0

    assert schedules.tick().made == 0
    assert schedules.made(due) == []
    assert schedules.state(due, "next_run_at") == next_run_at


@pytest.mark.parametrize(("overlap", "state"), [("allow", OccurrenceState.MADE), ("skip", OccurrenceState.SKIPPED)])
def test_uncommitted_manual_run_delays_but_does_not_replace_due_occurrence(
    in_background, schedules, due, overlap, state
):
    """The clock is frozen at the exact time of the occurrence."""
    schedules.rows.run(
        "update pgbroker.schedule set definition = definition || %s::jsonb", f'{{"overlap": "{overlap}"}}'
    )
    with transaction.atomic():
        run_schedule_now("s", actor="ada")
        assert in_background(lambda: create_due_occurrences("default", 100)).result().made == 0

    schedules.tick()

    regular, manual = schedules.runs(due)
    assert (regular.scheduled_for, regular.state) == (NOON, state)
    assert (manual.scheduled_for, manual.state) == (NOON + timedelta(microseconds=1), OccurrenceState.MADE)
    assert schedules.state(due, "next_run_at") == NOON + MINUTE


@pytest.mark.parametrize("is_kept", [True, False])
def test_concurrent_create_waits_and_fails_only_if_first_commits(in_background, due, is_kept):
    with transaction.atomic():
        create_schedule("new", MINUTELY, actor="ada")
        second = in_background(lambda: create_schedule("new", AT_HALF, actor="bob"))
        second.wait_until_blocked()
        transaction.set_rollback(not is_kept)

    if is_kept:
        with pytest.raises(ScheduleExists):
            second.result()
    else:
        second.result()
    assert Schedule.objects.get(name="new").created_by == ("ada" if is_kept else "bob")
    assert [entry.actor for entry in AuditEntry.objects.all()] == ["ada" if is_kept else "bob"]


def test_concurrent_edit_applies_on_top_of_the_first(in_background, due):
    edits = [{**MINUTELY, "arguments": {"text": text}} for text in "ab"]
    with transaction.atomic():
        edit_schedule("s", edits[0], actor="ada")
        second = in_background(lambda: edit_schedule("s", edits[1], actor="bob"))
        second.wait_until_blocked()

    assert second.result()
    by_ada, by_bob = AuditEntry.objects.order_by("id")
    assert by_bob.before == by_ada.after
    assert Schedule.objects.get().definition["arguments"] == {"text": "b"}


def test_concurrent_manual_run_is_refused_with_skip_policy(in_background, schedules, due):
    schedules.edit(due, cron="* * * * *", overlap="skip")
    with transaction.atomic():
        run_schedule_now("s", actor="ada")
        second = in_background(lambda: run_schedule_now("s", actor="bob"))
        second.wait_until_blocked()

    with pytest.raises(ActionRefused, match=mentioning("'s'", schedules.runs(due)[0].job_id)):
        second.result()
    assert len(schedules.runs(due)) == 1


def test_concurrent_backfill_creates_no_duplicates(in_background, schedules, due):
    hour = (NOON - timedelta(hours=2), NOON - timedelta(hours=1))
    with transaction.atomic():
        assert len(backfill_schedule("s", *hour, actor="ada").created) == 60
        second = in_background(lambda: backfill_schedule("s", *hour, actor="bob"))
        second.wait_until_blocked()

    assert (second.result().created, second.result().existing) == ((), 60)
    assert schedules.rows.one("select count(*) from pgbroker.job") == 60


def test_concurrent_delete_raises_not_found(in_background, due):
    with transaction.atomic():
        delete_schedule("s", actor="ada")
        second = in_background(lambda: delete_schedule("s", actor="bob"))
        second.wait_until_blocked()

    with pytest.raises(ScheduleNotFound, match=mentioning("'s'")):
        second.result()


@pytest.fixture
def declared(settings):
    """Declare the schedules ``mine`` and ``good`` in the settings."""
    settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": {"mine": AT_HALF, "good": AT_HALF}}


def test_sync_refuses_concurrently_taken_name_and_syncs_the_rest(in_background, due, declared):
    with transaction.atomic():
        create_schedule("mine", MINUTELY, actor="ada")
        sync = in_background(sync_schedules)
        sync.wait_until_blocked()

    assert sync.result().created == ["good"]
    assert set(sync.result().refused) == {"mine"}
    assert Schedule.objects.get(name="mine").owner is None
    assert AuditEntry.objects.filter(action="schedule.sync").count() == 1


def test_sync_during_disable_updates_schedule_and_leaves_it_disabled(in_background, due, declared, settings):
    sync_schedules()
    changed = {**AT_HALF, "cron": "45 * * * *"}
    settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": {"mine": changed, "good": AT_HALF}}
    with transaction.atomic():
        disable_schedule("mine", actor="ada", reason="too loud")
        sync = in_background(sync_schedules)
        sync.wait_until_blocked()

    assert sync.result().changed == ["mine"]
    mine = Schedule.objects.get(name="mine")
    assert (mine.is_enabled, mine.disabled_reason, mine.cron_expression) == (False, "too loud", "45 * * * *")


@pytest.mark.parametrize(
    ("options", "next_run_at"),
    [({"cron": "30 * * * *"}, NOON + 30 * MINUTE), ({"arguments": {"text": "x"}}, NOON + MINUTE)],
    ids=["timing", "arguments"],
)
def test_sync_waits_for_tick_and_sees_advanced_schedule(  # noqa: PLR0917
    other_gateway, in_background, schedules, due, settings, options, next_run_at
):
    schedules.rows.run("update pgbroker.schedule set owner = 'code'")
    settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": {"s": {**MINUTELY, **options}}}

    report = after_the_tick(other_gateway, in_background, due, sync_schedules)

    assert report.changed == ["s"]
    assert schedules.made(due) == [NOON]
    assert schedules.state(due, "next_run_at", "counts_from", "made_count") == (next_run_at, NOON, 1)
