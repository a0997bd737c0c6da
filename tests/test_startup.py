"""Invalid ``PGBROKER`` settings stop WSGI, ASGI and ``manage.py`` processes at startup."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.messages import mentions

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[1]


ENTRY_POINTS = {
    "wsgi": "from django.core.wsgi import get_wsgi_application; get_wsgi_application()",
    "asgi": "from django.core.asgi import get_asgi_application; get_asgi_application()",
    "manage.py": "from django.core.management import execute_from_command_line as run; run(['manage.py', 'check'])",
}
VALID = ("{}", None)
UNKNOWN_KEY = ("{'LEASE_SECOND': 60}", "LEASE_SECONDS")
UNKNOWN_ALIAS = ("{'DATABASE': 'job'}", "DATABASES")


@pytest.mark.parametrize(
    ("code", "value", "message"),
    [
        (ENTRY_POINTS["asgi"], *VALID),
        (ENTRY_POINTS["wsgi"], *UNKNOWN_KEY),
        (ENTRY_POINTS["asgi"], *UNKNOWN_KEY),
        (ENTRY_POINTS["manage.py"], *UNKNOWN_ALIAS),
    ],
    ids=["right-asgi", "unknown key-wsgi", "unknown key-asgi", "unknown alias-manage.py"],
)
def test_process_starts_only_with_valid_settings(tmp_path: Path, code: str, value: str, message: str | None) -> None:
    (tmp_path / "own_settings.py").write_text(f"from example_project.settings import *\nPGBROKER = {value}\n")
    path = os.pathsep.join([str(tmp_path), str(ROOT)])

    done = subprocess.run(
        [sys.executable, "-c", code],
        env={**os.environ, "DJANGO_SETTINGS_MODULE": "own_settings", "PYTHONPATH": path},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    if message is None:
        assert done.returncode == 0, done.stderr
    else:
        assert done.returncode == 1
        assert mentions(done.stderr.splitlines()[-1], "ConfigurationError", message)
