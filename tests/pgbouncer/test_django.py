"""Test code that uses Django's connection or the notifier's, with this whole process behind PgBouncer."""

from io import StringIO

import pytest
from django.core.management import call_command
from django.db import connection, connections, transaction

from django_pgbroker import Debounce, QuotaExceeded, RateLimit
from django_pgbroker.domain.errors import JobNotFound
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Execution
from django_pgbroker.operations.doctor.finding import Level
from django_pgbroker.operations.doctor.runner import run_checks
from django_pgbroker.runtime.db.connections import open_connection
from django_pgbroker.runtime.db.notifier import flush_notifications, notify_workers
from tests.admin.pages import MODELS, list_url, make_row, url_of
from tests.migrations.conftest import as_alias
from tests.pgbouncer.conftest import POOLED, routed_through
from tests.pgbouncer.session_state import CLEAN, read_session_states
from tests.worker.handlers import gate
from tests.worker.workers import run_until_empty, start

pytestmark = pytest.mark.slow

__all__ = ["gate", "run_until_empty", "start"]


def test_enqueue_with_new_names_follows_callers_transaction(behind_pooler, declare):
    noop = declare("tests.noop")(lambda: 1)
    with transaction.atomic():
        undone = noop.using(queue="new", tenant="first").enqueue()
        transaction.set_rollback(True)
    with transaction.atomic():
        done = noop.using(queue="newer", tenant="second").enqueue()
    with pytest.raises(JobNotFound):
        undone.status()
    assert done.status() is JobState.PENDING
    assert all(states == CLEAN for states in read_session_states(behind_pooler).values())


def test_keys_and_quotas_leave_no_session_state(behind_pooler, declare, settings):
    settings.PGBROKER = {**settings.PGBROKER, "TENANTS": {"limited": {"enqueue_rate": RateLimit(1, per=3600)}}}
    sync = declare("tests.sync", debounce=Debounce(3600))(lambda k: 1)
    for producer in (sync, sync.using(tenant="limited")):
        assert producer.enqueue(k=1) == producer.enqueue(k=1)
    with pytest.raises(QuotaExceeded):
        sync.using(tenant="limited").enqueue(k=2)
    assert all(states == CLEAN for states in read_session_states(behind_pooler).values())


def test_notification_sent_through_pooler_reaches_direct_listener(behind_pooler):
    with as_alias(behind_pooler.direct) as direct, open_connection(direct, "ear") as listener:
        listener.execute("listen pgbroker_wake")
        notify_workers("default", "mail")
        assert flush_notifications(10)
        assert [notice.payload for notice in listener.notifies(timeout=60, stop_after=1)] == ["mail"]
    assert all(states == CLEAN for states in read_session_states(behind_pooler).values())


def test_a_worker_retries_a_failure_and_keeps_the_errors(behind_pooler, declare, run_until_empty, settings):
    settings.PGBROKER = {**settings.PGBROKER, **POOLED}
    attempts = []

    @declare(max_attempts=3)
    def fails_twice():
        attempts.append(1)
        if len(attempts) < 3:
            raise ValueError("not yet")
        return "fine"

    handle = fails_twice.enqueue()
    assert run_until_empty() == 0
    assert handle.status() is JobState.COMPLETED
    assert handle.result() == "fine"
    found = Execution.objects.order_by("lease_token").values_list("outcome", "attempt")
    assert list(found) == [(Outcome.FAILED, 1), (Outcome.FAILED, 2), (Outcome.COMPLETED, 3)]


def test_maintenance_leaves_no_advisory_locks(behind_pooler, declare, rows):
    call_command("pgbroker_reaper", "--once", stdout=StringIO())
    call_command("pgbroker_scheduler", "--once", stdout=StringIO())
    assert rows.one("select count(*) from pg_locks where locktype = 'advisory'") == 0
    assert all(states == CLEAN for states in read_session_states(behind_pooler).values())


def test_doctor_runs_same_checks_as_on_direct_connection(bouncer, declare, settings):
    declare("tests.noop")(lambda: 1).enqueue()
    directly = run_checks().findings
    settings.PGBROKER = POOLED
    with routed_through(bouncer):
        through = run_checks().findings
    unseen = {topic for topic, finding in directly.items() if finding.level is Level.INCOMPLETE}
    assert {topic for topic, finding in through.items() if finding.level is Level.INCOMPLETE} == unseen
    assert through["claim_plan"].level is directly["claim_plan"].level is Level.OK
    assert all(states == CLEAN for states in read_session_states(bouncer).values())


@pytest.mark.parametrize("model", MODELS)
def test_admin_pages_load(behind_pooler, operator, model):
    row = make_row(model)
    for address in (list_url(model), url_of(model, row)):
        assert operator.get(address).status_code == 200


def test_django_connection_goes_through_pooler(behind_pooler):
    """The other tests in this module rely on this."""
    connection.ensure_connection()
    assert connections["default"].connection.info.port == behind_pooler.port
