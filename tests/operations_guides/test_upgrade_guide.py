"""Follow docs/run/upgrade.md under load."""

import re

import pytest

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
