"""A new project with Django's default settings, on SQLite."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from django.core.management import call_command

from tests.messages import mentions

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]

SETTINGS = """
INSTALLED_APPS += ["admin_extra_buttons", "django_pgbroker", "shop"]
DATABASES["other"] = {**DATABASES["default"], "NAME": BASE_DIR / "other.sqlite3"}
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
PGBROKER = {"INLINE": True}
"""

JOBS = """
from django.contrib.auth.models import Group
from django_pgbroker import job

@job("shop.add_group", atomic=True)
def add_group(name):
    return Group.objects.create(name=name).name
"""

TESTS = """
from django.contrib.auth.models import Group, User
from django.test import TestCase, TransactionTestCase
from django_pgbroker.testing import assert_enqueued, assert_not_enqueued, run_jobs
from shop.jobs import add_group

class Checks:
    def test_first(self):
        assert_not_enqueued()
        handle = add_group.enqueue("staff")
        assert_enqueued(add_group, "staff")
        run_jobs()
        assert handle.result() == Group.objects.get().name
        add_group.enqueue("left over")

    test_second = test_first

    def test_admin(self):
        self.client.force_login(User.objects.create_superuser("admin"))
        user = User.objects.create(username="leaving")
        self.assertContains(self.client.get("/admin/django_pgbroker/job/", follow=True), "INLINE")
        self.client.post(f"/admin/auth/user/{user.pk}/delete/", {"post": "yes"})
        assert User.objects.count() == 1

class InTransaction(Checks, TestCase): ...
class WithCommits(Checks, TransactionTestCase): ...
"""

SCRIPT = """
import sys
import django
from django.core.management import call_command
from django.db import transaction
from django_pgbroker import job

django.setup()
assert "django_pgbroker.inline" not in sys.modules
for command in ("migrate", "makemigrations --check", "dumpdata", "dumpdata django_pgbroker", "flush --noinput"):
    call_command(*command.split(), verbosity=0, skip_checks=False)
call_command("check", deploy=True, fail_level="CRITICAL")

from shop.jobs import add_group

with transaction.atomic("other"):
    assert add_group.enqueue("staff").result() == "staff"
    assert job("shop.plain")(lambda: 1).enqueue().result() == 1
    assert transaction.get_connection("other").in_atomic_block
call_command("test", "shop")
"""


def test_a_new_project_works(tmp_path):
    call_command("startproject", "mysite", str(tmp_path))
    with (tmp_path / "mysite/settings.py").open("a") as settings:
        settings.write(SETTINGS)
    (tmp_path / "shop").mkdir()
    for name, text in {"__init__": "", "jobs": JOBS, "tests": TESTS}.items():
        (tmp_path / f"shop/{name}.py").write_text(text)

    done = subprocess.run(
        [sys.executable, "-c", SCRIPT],
        env={**os.environ, "DJANGO_SETTINGS_MODULE": "mysite.settings", "PYTHONPATH": str(ROOT)},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )

    assert done.returncode == 0, done.stderr
    assert mentions(done.stderr, "django_pgbroker.W023", "Ran 6 tests")
