"""An entry point of the ``celery`` program, whose ``inspect`` and ``call`` commands do not set Django up."""

import click
import django
from django.apps import apps
from kombu.transport import TRANSPORT_ALIASES

from django_pgbroker.contrib.celery import TRANSPORT
from django_pgbroker.contrib.celery.app import SCHEME


def _load_transport() -> str:
    if not apps.loading:
        django.setup()
    return TRANSPORT


TRANSPORT_ALIASES.setdefault(SCHEME, _load_transport)

#: An entry point must be a command, but only importing this module matters.
command = click.Command(SCHEME, hidden=True)
