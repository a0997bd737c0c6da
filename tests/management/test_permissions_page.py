"""The example of a permission hook in the manual works."""

import re
from pathlib import Path

import pytest

from django_pgbroker.models import AuditEntry, Job
from tests import factories
from tests.management.commands import jobs, make_user, run
from tests.messages import mentions, numbers_in

PAGE = (Path(__file__).parents[2] / "docs/run/admin.md").read_text(encoding="utf-8")


@pytest.fixture
def hook(monkeypatch, settings):
    """Install the documented hook under an importable name."""
    code = re.search(r"# shop/access.py\n(.*?)```", PAGE, re.DOTALL)
    names: dict[str, object] = {}
    exec(compile(code[1], "shop/access.py", "exec"), names)
    monkeypatch.setattr(f"{__name__}.may_operate", names["may_operate"], raising=False)
    settings.PGBROKER = {"PERMISSION_HOOK": f"{__name__}.may_operate"}


@pytest.mark.django_db(transaction=True)
def test_documented_hook_refuses_only_other_teams_jobs(broker_database, hook):
    mail = factories.JobFactory(queue=factories.QueueFactory(name="mail"))
    other = factories.JobFactory()
    ada = make_user("ada", "cancel_job", "purge_queue")

    ran = jobs("cancel", str(mail.pk), str(other.pk), "--as", "ada", "--yes")

    assert ran.status == 3
    assert [row[:2] for row in ran.rows] == [[str(other.pk), "changed"], [str(mail.pk), "refused"]]
    assert mentions(ran.rows[1][2], "mail", "default")
    assert numbers_in(ran.error) == [other.pk, 1]
    assert [entry.target["jobs"] for entry in AuditEntry.objects.all()] == [[other.pk]]
    alone = jobs("cancel", str(mail.pk), "--as", "ada")
    assert (alone.status, alone.rows[0][1]) == (4, "refused")
    assert run("pgbroker_queues", "purge", "mail", "--as", "ada", "--yes").status == 4

    ada.groups.create(name="mail team")
    assert jobs("cancel", str(mail.pk), "--as", "ada").status == 0
    assert not Job.objects.exists()
