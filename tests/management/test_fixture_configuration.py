"""Dumps of schedules and settings with database roles, in a test's transaction, and with missing parts."""

import pytest
from django.core.management import call_command

from django_pgbroker import create_schedule, delete_schedule, disable_schedule, pause_queue, set_limit
from django_pgbroker.models import LegalHold, Limit, Queue, Schedule, Tenant
from django_pgbroker.tenancy import all_tenants
from tests.management.commands import run
from tests.personal_data.sample_data import hold
from tests.row_level_security.roles import applied_roles, roles
from tests.worker.handlers import declare

__all__ = ["applied_roles", "declare", "roles"]


@pytest.fixture
def add_schedule(declare):
    declare("shop.report")(lambda: None)
    definition = {"job": "shop.report", "cron": "0 0 1 1 *"}
    return lambda: create_schedule("report", definition, actor="ada", tenant="acme")


@pytest.fixture
def path(tmp_path):
    return str(tmp_path / "dump.json")


def dump(path, *arguments):
    return run("dumpdata", *arguments, "--exclude=auth", "--exclude=contenttypes", f"--output={path}", "--verbosity=0")


@pytest.mark.slow
def test_the_owner_dumps_and_loads_all_tenants_and_a_producer_is_warned(roles, add_schedule, path):
    with roles.login("owner"):
        with all_tenants():
            schedule_id = add_schedule()
        hold("acme")
        assert dump(path).error == ""
        with all_tenants():
            delete_schedule(schedule_id, actor="ada")
        hold("acme", "release")

        call_command("loaddata", path)

        with all_tenants():
            assert (Schedule.objects.get().tenant.name, LegalHold.objects.count()) == ("acme", 1)
    with roles.login("producer"):
        result = dump(path)
    assert (result.status, "django_pgbroker" in result.error) == (0, True)


def test_a_load_lifts_no_pause_and_skips_an_unknown_limit(db, add_schedule, path):
    schedule_id = add_schedule()
    Limit.objects.create(name="gone", kind=1, scope=1, maximum=1, overridden_at="2020-01-01T00:00Z")
    set_limit("tenant:acme", concurrency=1, actor="ada")
    dump(path)
    delete_schedule(schedule_id, actor="ada")
    Limit.objects.all().delete()
    pause_queue("default", actor="ada")

    result = run("loaddata", path)

    assert (result.status, "'gone'" in result.error) == (0, True)
    assert (Schedule.objects.get().name, Limit.objects.get().name) == ("report", "tenant:acme")
    assert Queue.objects.get(name="default").is_paused


def test_a_load_enables_no_schedule(db, add_schedule, path):
    schedule_id = add_schedule()
    dump(path)
    dumped = Schedule.objects.get().definition
    Schedule.objects.update(definition=dumped | {"edited": True})
    disable_schedule(schedule_id, actor="ada", reason="Account suspended")

    call_command("loaddata", path)

    found = Schedule.objects.values_list("definition", "is_enabled", "disabled_reason").get()
    assert found == (dumped, False, "Account suspended")


def test_a_tenant_gets_another_id_if_no_model_of_the_project_refers_to_it(db, add_schedule, path):
    schedule_id = add_schedule()
    dump(path)
    delete_schedule(schedule_id, actor="ada")
    Tenant.objects.filter(name="acme").update(name="globex")

    call_command("loaddata", path)

    assert Schedule.objects.get().tenant.name == "acme"


def test_a_schedule_without_its_tenant_is_refused(db, add_schedule, path):
    add_schedule()
    dump(path, "--exclude=django_pgbroker.Tenant")

    result = run("loaddata", path)

    assert (result.status, "django_pgbroker.Tenant" in result.error) == (1, True)
