"""A result backend for tests that have several processes and no Redis."""

from os import fsdecode
from pathlib import Path
from uuid import uuid4

from celery.backends.filesystem import FilesystemBackend


class FileResults(FilesystemBackend):
    """Replace a result in one step. Celery writes in place, so a task and its retry can corrupt their shared file."""

    def set(self, key, value):
        temporary = f".{uuid4()}".encode()
        super().set(temporary, value)
        Path(fsdecode(self._filename(temporary))).replace(fsdecode(self._filename(key)))


def make_results_url(folder, backend="tests.celery_broker.results.FileResults"):
    (folder / "results").mkdir(exist_ok=True)
    return f"{backend}+file://{folder}/results"
