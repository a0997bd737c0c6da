"""What the schedules of the example do, and that they are declared."""

from datetime import timedelta
from pathlib import Path

import pytest
from django.utils import timezone

from example_project.documents.analysis import analyse_file
from example_project.documents.jobs import compare_with_files, forget_old_batches
from example_project.documents.models import Batch, Document
from example_project.documents.upkeep import KEPT

pytestmark = pytest.mark.django_db


def read(batch: Batch, path: Path) -> None:
    sha256 = analyse_file(path).sha256
    Document.objects.create(batch=batch, path=str(path), sha256=sha256, analysed_at=timezone.now())


def test_a_look_counts_what_has_changed_and_what_is_gone(folder: Path) -> None:
    batch = Batch.objects.create(folder=str(folder))
    for name in ("plain.py", "western.py", "empty.py"):
        read(batch, folder / name)
    Document.objects.create(batch=batch, path=str(folder / "torn.py"))
    assert compare_with_files() == {"unchanged": 3, "changed": 0, "gone": 0}

    (folder / "plain.py").write_text("answer = 43\n")
    (folder / "empty.py").unlink()

    assert compare_with_files() == {"unchanged": 1, "changed": 1, "gone": 1}


def test_the_newest_batches_are_kept_with_their_documents(folder: Path) -> None:
    batches = [Batch.objects.create(folder=str(folder)) for _ in range(KEPT + 2)]
    read(batches[0], folder / "plain.py")
    read(batches[-1], folder / "plain.py")

    assert forget_old_batches() == {"batches": 2}

    assert list(Batch.objects.order_by("pk")) == batches[2:]
    assert Document.objects.get().batch == batches[-1]
    assert forget_old_batches() == {"batches": 0}


def test_they_are_declared_with_their_jobs() -> None:
    [looks] = compare_with_files.schedules
    [nights] = forget_old_batches.schedules
    assert looks.spec.recurrence.every == timedelta(minutes=1)
    assert (nights.spec.recurrence.cron, nights.spec.recurrence.zone) == ("30 2 * * *", "Europe/Berlin")
