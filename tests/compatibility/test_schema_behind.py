"""A worker doesn't start while its release has unapplied migrations."""

import shutil

import pytest

from tests.compatibility.release import ROOT

pytestmark = pytest.mark.slow

LATER = """
from django.db import migrations

class Migration(migrations.Migration):
    dependencies = [("django_pgbroker", {last!r})]
    operations = [migrations.RunSQL("alter table pgbroker.job add column colour text")]
"""


def test_worker_exits_and_lists_the_missing_migrations(shop, tmp_path):
    tomorrow = tmp_path / "tomorrow"
    shutil.copytree(ROOT / "django_pgbroker", tomorrow / "django_pgbroker")
    later = LATER.format(last=max(ROOT.glob("django_pgbroker/migrations/0*.py")).stem)
    (tomorrow / "django_pgbroker/migrations/0999_colour.py").write_text(later)
    shop(ROOT).run("shop migrate")

    worker = shop(tomorrow).start("django pgbroker_worker")

    assert worker.wait(60) == 1
    assert "CommandError" in worker.output
    assert "0999_colour" in worker.output
    assert "manage.py migrate" in worker.output
    assert "Traceback" not in worker.output
    assert "worker.started" not in worker.output

    shop(tomorrow).run("django migrate")
    shop(tomorrow).run("django pgbroker_worker --until-empty")
    shop(ROOT).run("django pgbroker_worker --until-empty")
