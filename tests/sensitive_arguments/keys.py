"""Keys and a planted marker. This is also the settings module of child processes."""

from base64 import urlsafe_b64encode

from tests.worker_settings import *  # noqa: F403

OLD, NEW = (urlsafe_b64encode(letter * 32).decode() for letter in (b"o", b"n"))
MARKER = "zqxmarker"
CARD = f"4111 '{MARKER}' \\ \"ü\" <x>"
PGBROKER = {"ENCRYPTION_KEYS": [OLD]}


def failing(tenant):
    raise ConnectionError(OLD)


def malformed(tenant):
    return OLD
