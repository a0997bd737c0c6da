"""Our statements on Django's connection never trigger JIT compilation, and leave the caller's setting alone."""

import json
import re
from contextlib import nullcontext, suppress

import pytest
from django.contrib import admin
from django.core.management import CommandError, call_command
from django.db import DatabaseError, connection, transaction
from django.db.backends.postgresql.base import ServerBindingCursor
from django.db.models import Max, TextField
from django.db.models.expressions import RawSQL
from django.test.utils import CaptureQueriesContext
from django.urls import reverse

from django_pgbroker import job
from django_pgbroker.models import Tenant
from django_pgbroker.registry import registry
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.testing import freeze_clock, reset_broker, run_jobs
from tests.testing.support import query

pytestmark = [pytest.mark.oldest, pytest.mark.django_db(transaction=True)]

JIT = RawSQL("current_setting('jit')", [], output_field=TextField())

#: PostgreSQL's default for ``jit_above_cost``.
THRESHOLD = 100_000


@pytest.fixture(autouse=True)
def own_session(transactional_db):
    query("set jit = on")
    yield
    connection.close()


@pytest.fixture(params=["client-side binding", "server-side binding", "logged queries"])
def mode(request):
    if request.param == "server-side binding":
        connection.connection.cursor_factory = ServerBindingCursor
    with CaptureQueriesContext(connection) if request.param == "logged queries" else nullcontext():
        yield


@pytest.fixture
def handler():
    yield job("t.jit")(lambda: None)
    registry.forget("t.jit")


@pytest.fixture
def plans():
    """The plans that could be compiled, including those in functions. This works on a server built without JIT."""
    found = []

    def collect(notice):
        if plan := notice.message_primary.partition("plan:\n")[2]:
            plan = json.loads(plan)
            if plan.get("Settings", {}).get("jit") != "off":
                found.append((plan["Plan"]["Total Cost"], plan["Query Text"]))

    connection.connection.add_notice_handler(collect)
    options = {"min_duration": 0, "level": "notice", "format": "json", "settings": "on", "nested_statements": "on"}
    query(
        "load 'auto_explain'" + "".join(f"; set auto_explain.log_{name} = {value}" for name, value in options.items())
    )
    return found


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_jit_is_off_for_our_queries_only(mode, block):
    rows = Tenant.objects.annotate(jit=JIT)
    off, wrappers = rows.filter(jit="off"), list(connection.execute_wrappers)
    with block():
        assert CallerGateway().run_sql("select current_setting('jit') -- comment") == [("off",)]
        assert [rows.get().jit, rows[0].jit, rows.first().jit, *(each.jit for each in rows.all())] == ["off"] * 4
        assert (off.count(), off.exists(), bool(off.all()), off.update(name="default")) == (1, True, True, 1)
        assert rows.aggregate(value=Max("jit")) == {"value": "off"}
        assert CallerGateway().fetch_guarded("is_installed") == [(True,)]
        assert query("show jit") == [("on",)]
    assert query("show jit") == [("on",)]
    assert connection.execute_wrappers == wrappers


def test_a_value_that_the_caller_set_for_its_transaction_is_kept(mode):
    with transaction.atomic():
        query("set local jit = off")
        Tenant.objects.count()
        assert query("show jit") == [("off",)]
    assert query("show jit") == [("on",)]


@pytest.mark.parametrize("block", [nullcontext, transaction.atomic])
def test_the_setting_is_restored_after_an_error(mode, block):
    gateway = CallerGateway()
    with block():
        with pytest.raises(DatabaseError), block():
            gateway.run_sql("select 1 / 0")
        with pytest.raises(DatabaseError):
            gateway.fetch_guarded("find_steps", {"id": "no number", "name": None})
        with pytest.raises(DatabaseError):
            gateway.fetch("find_steps", {"id": object(), "name": None})  # It fails before it is sent.
        assert query("show jit") == [("on",)]


def test_logged_queries_do_not_show_the_setting():
    with CaptureQueriesContext(connection) as captured:
        Tenant.objects.count()

    assert ["jit" in each["sql"] for each in captured] == [False]


def test_enqueueing_is_one_cheap_statement(handler, plans):
    handler.enqueue()
    plans.clear()
    with CaptureQueriesContext(connection) as captured:
        handler.enqueue()

    assert len(captured) == 1
    assert not [text for cost, text in plans if "set_config" in text or cost > THRESHOLD / 10]


def test_migrate_flush_and_the_test_helpers_compile_nothing(handler, plans):
    call_command("migrate", verbosity=0)
    with freeze_clock():
        handler.enqueue()
        query("select pgbroker.enqueue('t.jit')")
        run_jobs(schedules=True)
    reset_broker()
    call_command("flush", interactive=False, verbosity=0)

    assert plans
    assert not [text for cost, text in plans if cost >= THRESHOLD]


def test_commands_and_admin_pages_turn_jit_off_whatever_the_size_of_the_tables(handler, admin_client, plans):
    job_id = handler.enqueue().id
    plans.clear()
    for line in ("status", "doctor", "retention", "jobs list", f"jobs show {job_id}", "dbroles check"):
        name, *arguments = line.split()
        with suppress(CommandError, SystemExit):  # For the exit status.
            call_command(f"pgbroker_{name}", *arguments)
    lists = [
        reverse(f"admin:django_pgbroker_{model._meta.model_name}_changelist")
        for model in admin.site._registry
        if model._meta.app_label == "django_pgbroker"
    ]
    jobs = reverse("admin:django_pgbroker_job_changelist")
    for url in ("/admin/django_pgbroker/", *lists, f"{jobs}?q=text", f"{jobs}{job_id}/change/"):
        assert admin_client.get(url, follow=True).status_code == 200

    # A plan that reads no table, as for the setting itself, costs almost nothing.
    assert not {text for cost, text in plans if cost >= THRESHOLD or (re.search(r'pgbroker"?\.', text) and cost > 0.1)}
