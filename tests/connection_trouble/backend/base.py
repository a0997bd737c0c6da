"""A file named after an alias replaces its connection parameters. An empty one makes the token service fail."""

import json
from pathlib import Path

from django.conf import settings
from django.db.backends.postgresql import base


class TokenError(Exception):
    """The service that issues passwords is down."""


class DatabaseWrapper(base.DatabaseWrapper):
    def get_connection_params(self):
        try:
            text = (Path(settings.CELERY_FOLDER) / f"{self.alias}.json").read_text()
        except FileNotFoundError:
            text = "{}"
        if not text:
            raise TokenError("503")
        return super().get_connection_params() | json.loads(text)
