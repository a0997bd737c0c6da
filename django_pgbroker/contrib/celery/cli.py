"""An entry point of the ``celery`` program, whose ``inspect`` and ``call`` commands do not set Django up."""

import os

import click
import django
from django.apps import apps
from django.conf import settings
from kombu.transport import TRANSPORT_ALIASES

from django_pgbroker.contrib.celery import TRANSPORT
from django_pgbroker.contrib.celery.app import SCHEME


def _load_transport() -> str:
    if not (settings.configured or os.environ.get("DJANGO_SETTINGS_MODULE")):
        raise click.UsageError("pgbroker:// needs your project's settings. Replace `-b pgbroker://` with `-A proj`.")
    if not apps.loading:
        django.setup()
    return TRANSPORT


TRANSPORT_ALIASES.setdefault(SCHEME, _load_transport)

#: An entry point must be a command, but only importing this module matters.
command = click.Command(SCHEME, hidden=True)
