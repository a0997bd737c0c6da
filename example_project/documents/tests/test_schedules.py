"""The jobs that run on a schedule."""

from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from zoneinfo import ZoneInfo

from django.test import TestCase

from django_pgbroker import JobHandle
from django_pgbroker.testing import freeze_clock, run_jobs
from example_project.documents.jobs import analyse_document, compare_with_files, forget_old_batches
from example_project.documents.models import Batch, Document
from example_project.documents.tests.factories import BatchFactory, DocumentFactory
from example_project.documents.upkeep import KEPT


class ScheduleTests(TestCase):
    def setUp(self):
        self.clock = self.enterContext(freeze_clock(datetime(2030, 6, 1, 2, 28, tzinfo=ZoneInfo("Europe/Berlin"))))

    def results_after_a_minute(self, job):
        self.clock.advance(minutes=1)
        return [JobHandle(run.id).result() for run in run_jobs(job, schedules=True)]

    def test_analysed_files_are_compared_every_minute(self):
        batch = BatchFactory(folder=self.enterContext(TemporaryDirectory()))
        documents = DocumentFactory.create_batch(4, batch=batch, source=b"answer = 42\n")
        for document in documents[:3]:
            analyse_document(document.pk)
        self.assertEqual(self.results_after_a_minute(compare_with_files), [{"unchanged": 3, "changed": 0, "gone": 0}])

        Path(documents[0].path).write_text("answer = 43\n")
        Path(documents[1].path).unlink()

        self.assertEqual(self.results_after_a_minute(compare_with_files), [{"unchanged": 1, "changed": 1, "gone": 1}])

    def test_old_batches_are_deleted_at_half_past_two_in_berlin(self):
        documents = DocumentFactory.create_batch(KEPT + 2)

        self.assertEqual(self.results_after_a_minute(forget_old_batches), [])
        self.assertEqual(self.results_after_a_minute(forget_old_batches), [{"batches": 2}])

        self.assertCountEqual(Document.objects.all(), documents[2:])
        self.assertEqual(Batch.objects.count(), KEPT)
        self.assertEqual(forget_old_batches(), {"batches": 0})
