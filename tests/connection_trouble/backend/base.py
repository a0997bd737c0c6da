"""A file named after an alias replaces its connection parameters. An empty one makes the token service fail.

While a file named ``<alias>.slow`` exists, logins wait. Each login is recorded in ``<alias>.logins``.
A file named ``<alias>.kill`` kills the next greenlet that logs in.
"""

import json
import os
import threading
from contextlib import suppress
from pathlib import Path

from django.conf import settings
from django.db.backends.postgresql import base

from tests.maintenance.waiting import wait_until


class TokenError(Exception):
    """The service that issues passwords is down."""


class DatabaseWrapper(base.DatabaseWrapper):
    def get_connection_params(self):
        folder = Path(settings.CELERY_FOLDER)
        with (folder / f"{self.alias}.logins").open("a") as logins:
            logins.write(f"{os.getpid()} {threading.current_thread().name}\n")
        wait_until(lambda: not (folder / f"{self.alias}.slow").exists(), "logins are fast again", seconds=120)
        with suppress(FileNotFoundError):
            (folder / f"{self.alias}.kill").unlink()
            from greenlet import GreenletExit

            raise GreenletExit
        text = "{}"
        with suppress(FileNotFoundError):
            text = (folder / f"{self.alias}.json").read_text()
        if not text:
            raise TokenError("503")
        return super().get_connection_params() | json.loads(text)
