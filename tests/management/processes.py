"""Run ``manage.py`` in a subprocess against the test database."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote, urlencode

from django.db import connections

from tests.fixtures.worker_logs import WatchedProcess

PROJECT = Path(__file__).parent.parent.parent


def database_url() -> str:
    """Return the test database as a ``DATABASE_URL``. The host may be a socket directory."""
    params = connections["default"].get_connection_params()
    given = {key: params[key] for key in ("host", "port", "user", "password") if params.get(key)}
    return f"postgres:///{quote(params['dbname'])}?{urlencode(given)}"


@contextmanager
def manage(*arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Start ``manage.py``, and kill it at the end of the block if it is still running."""
    process = WatchedProcess(
        [sys.executable, "manage.py", *arguments],
        cwd=PROJECT,
        env={**os.environ, "DATABASE_URL": database_url()},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )
    try:
        yield process
    finally:
        if process.poll() is None:
            process.kill()
            process.communicate()
