"""Tell whether two processes would run each job in the same kind of pool."""

from zlib import crc32

from django_pgbroker.conf import Settings
from django_pgbroker.registry import registry


def checksum_executors(settings: Settings) -> int:
    """Return a checksum of everything that decides which pool and poller a job gets."""
    choices = [f"{each.name} {each.executor} {each.is_async} {bool(each.chunk)}" for each in registry.all()]
    choices += [f"{name} {each.executor}" for name, each in (settings.queues or {}).items() if each.executor]
    return crc32("\n".join(sorted(choices)).encode())
