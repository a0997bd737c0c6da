"""Commands work in a locale that isn't UTF-8."""

import json
import os
import subprocess
import sys
from io import BytesIO, TextIOWrapper

import pytest
from django.core.management import call_command

from django_pgbroker.models import AuditEntry, JobPayload
from tests.management.processes import PROJECT, database_url
from tests.worker.handlers import declare  # noqa: F401

pytestmark = pytest.mark.usefixtures("broker_database")

TEXT = "Grüße 🙂"
ARGUMENTS = json.dumps({"text": TEXT}, ensure_ascii=False)


def test_stdin_is_read_as_utf8(declare, monkeypatch):  # noqa: F811
    name = declare("tests.greet")(lambda text: None).name
    monkeypatch.setattr(sys, "stdin", TextIOWrapper(BytesIO(ARGUMENTS.encode()), "ascii", "surrogateescape"))

    call_command("pgbroker_jobs", "enqueue", name, "--arguments", "-")

    assert JobPayload.objects.get().arguments == {"text": TEXT}


@pytest.mark.slow
def test_a_process_with_an_ascii_locale_reads_and_prints_text_and_paths(tmp_path):
    def manage(*arguments, **variables):
        environment = {**os.environ, "LC_ALL": "C", **variables, "DATABASE_URL": database_url()}
        done = subprocess.run(
            [sys.executable, "manage.py", *arguments], cwd=PROJECT, env=environment, capture_output=True, check=False
        )
        assert b"Traceback" not in done.stderr, done.stderr.decode()
        return done.stdout.decode()

    manage("pgbroker_holds", "place", "default", "--reason", TEXT)
    assert AuditEntry.objects.get().reason == TEXT
    assert TEXT in manage("pgbroker_holds", "list")
    assert ascii(TEXT)[1:-1] in manage("pgbroker_holds", "list", PYTHONUTF8="0")
    assert TEXT in json.dumps(json.loads(manage("pgbroker_audit", "--json")), ensure_ascii=False)
    manage("pgbroker_export", "--tenant", "default", "--output", str(tmp_path / TEXT))
    assert (tmp_path / TEXT).exists()
