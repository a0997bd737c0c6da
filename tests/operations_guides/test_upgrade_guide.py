"""Follow docs/run/upgrade.md under load."""

import re

import pytest

from tests.migrations.test_history_keys import WITHOUT_IDENTITY
from tests.operations_guides.deployment import ROOT, read_block, stop

pytestmark = pytest.mark.drill


def test_upgrade_roll_back_and_migrate_again(deploy, release):
    site = deploy(package=release)
    migrations = "select name from django_migrations where app = 'django_pgbroker' order by name"
    released = site.db.sql(migrations)
    running = site.start_load()

    def roll_out(package, heading):
        site.package = package
        site.follow("run/upgrade", heading)
        site.wait_for_progress()
        replacements = site.start_load()
        stop(*running)
        site.wait_for_progress()
        return replacements

    running = roll_out(ROOT, "Upgrade")
    assert [each for each in site.doctor().values() if each["level"] == "incomplete"] == []
    running = roll_out(release, "Roll back")
    is_schema_newer = site.db.sql(migrations) != released
    assert site.doctor()["migrations"]["level"] == ("warning" if is_schema_newer else "ok")

    site.package = ROOT
    site.run(re.sub(r"\d{4}$", released[-1][:4], read_block("run/upgrade", "Roll back the schema", "console")))
    assert site.db.sql(migrations) == released
    site.wait_for_progress()

    site.run("python manage.py migrate")
    site.wait_for_progress()
    site.assert_undisturbed()


def test_the_previous_release_creates_partitions_during_and_after_the_upgrade(deploy, releases):
    site = deploy(package=releases["0.4.0"])
    site.add_history(100_000)
    site.configure("import os\nPGBROKER['PARTITION_DAYS_AHEAD'] = int(os.environ.get('AHEAD', 7))")
    site.db.sql("create publication shop for all tables with (publish_via_partition_root = true)")
    site.start_load()
    count = "select count(*) from pg_partition_tree('pgbroker.execution')"
    before = site.db.one(count)

    site.package = ROOT
    migrate = site.start("exec python manage.py migrate")
    site.package = releases["0.4.0"]
    site.run("for days in 14 21 28; do AHEAD=$days python manage.py pgbroker_reaper --once; done")
    assert migrate.wait(120) == 0, migrate.output
    site.run("AHEAD=35 python manage.py pgbroker_reaper --once")

    assert site.db.one(count) >= before + 4
    assert site.db.sql(WITHOUT_IDENTITY) == []
    assert site.doctor()["indexes"]["level"] == "ok"
    site.assert_undisturbed()
