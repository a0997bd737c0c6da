"""The ``celery`` program loads this entry point. ``celery inspect`` and ``celery call`` don't set Django up themselves."""

import click
import django
from django.apps import apps
from kombu.transport import TRANSPORT_ALIASES

from django_pgbroker.contrib.celery import TRANSPORT
from django_pgbroker.contrib.celery.app import SCHEME


def _load_transport() -> str:
    if not apps.loading:  # type: ignore[attr-defined]
        django.setup()
    return TRANSPORT


TRANSPORT_ALIASES.setdefault(SCHEME, _load_transport)

#: An entry point must be a command, but only importing this module matters.
command = click.Command(SCHEME, hidden=True)
