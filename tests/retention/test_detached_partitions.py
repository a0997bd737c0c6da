"""Test retention with ``detach``, which keeps old partitions as standalone tables."""

import pytest
from django.core.management import call_command

from django_pgbroker.operations.doctor.finding import CheckContext
from django_pgbroker.operations.doctor.partitions import check_retention
from django_pgbroker.operations.setup.installation import prepare_database
from django_pgbroker.store.retention import find_detached_partitions
from tests.management.commands import run
from tests.personal_data.sample_data import ADA, BY_MATCH, erase

pytestmark = [pytest.mark.oldest, pytest.mark.slow]


@pytest.fixture
def detach(history, shop, gateway):
    def detach():
        start = history.clock.now()
        shop.secret.enqueue(ADA)
        assert history.kept_after(200) == set()
        history.clock.move_to(start)
        prepare_database("default")
        return list(find_detached_partitions(gateway))

    history.configure(detach=True)
    return detach


def count(rows, tables):
    return sum(rows.one(f"select count(*) from pgbroker.{name}") for name in tables)


def test_rows_are_kept_even_if_the_name_was_used_before(detach, rows):
    assert [count(rows, detach()) for _ in range(2)] == [2, 4]


def test_rows_in_a_default_partition_are_not_deleted(history, shop):
    history.configure(detach=True)
    history.age(100)
    job = shop.echo.enqueue()
    assert history.kept_after(200) == {job.id}


def test_commands_report_detached_tables_they_cannot_process(detach, shop, gateway):
    tables = detach()
    for ran in (erase(*BY_MATCH), shop.export(*BY_MATCH)[0]):
        assert (ran.status, [each["object"] for each in ran.json["problems"]]) == (3, tables)
    assert run("pgbroker_reencrypt").status == 3
    assert check_retention(CheckContext("default", gateway)).figures["detached"] == tables


def test_the_tables_survive_reversing_all_migrations(detach, rows):
    tables = detach()
    call_command("migrate", "django_pgbroker", "zero", verbosity=0)
    call_command("migrate", "django_pgbroker", verbosity=0)
    assert count(rows, tables) == 2
