"""Translate Celery's task names, queue names and task IDs, which can be any text."""

import re
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from hashlib import sha256

from django_pgbroker.domain.errors import InvalidName
from django_pgbroker.domain.names import check_job_type_name, check_queue_name

_MAX_KEY_LENGTH = 190


@lru_cache(maxsize=4096)
def job_type_name(task_name: str) -> str:
    return _make_valid(task_name, check_job_type_name)


@lru_cache(maxsize=1024)
def queue_name(celery_queue: str) -> str:
    return _make_valid(celery_queue, check_queue_name)


def _make_valid(name: str, check: Callable[[str], str]) -> str:
    """Keep a valid name. Otherwise replace the invalid characters, and add a hash so that names stay distinct."""
    with suppress(InvalidName):
        return check(name)
    return f"{re.sub(r'^[.-]|[^A-Za-z0-9_.-]', '_', name)[:90]}-{_hash(name)[:8]}"


def make_key(value: object) -> str:
    """Return a task ID or a stamp as text that fits into a tag."""
    text = str(value)
    return text if 0 < len(text) <= _MAX_KEY_LENGTH and text.isprintable() else _hash(text)


def task_tag(task_id: object) -> str:
    """Return the tag that all jobs of a task have."""
    return f"celery:{make_key(task_id)}"


def node_name(hostname: str = socket.gethostname()) -> str:
    """Return the name under which Celery knows the workers of a host."""
    return f"celery@{hostname}"


def _hash(text: str) -> str:
    return sha256(text.encode(errors="surrogatepass")).hexdigest()
