"""The jobs that analyse, list and summarise documents."""

from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from tokenize import TokenError

from django.test import SimpleTestCase, TestCase

from django_pgbroker.testing import FakeJobContext, assert_enqueued, assert_not_enqueued, freeze_clock, run_jobs
from example_project.documents.catalogue import CatalogueBusy
from example_project.documents.ingest import ingest_hundred
from example_project.documents.jobs import analyse_document, list_in_catalogue, summarise_folder
from example_project.documents.summary import open_folders, seal_folders
from example_project.documents.tests.factories import BatchFactory, CatalogueEntryFactory, DocumentFactory


class AnalysisTests(TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(TemporaryDirectory())).resolve()
        self.batch = BatchFactory(folder=str(self.folder))

    def test_the_analysis_is_saved_and_returned_even_if_it_runs_twice(self):
        source = b"# coding: latin-1\nname = 'Caf\xe9'\n"
        document = DocumentFactory(batch=self.batch, source=source)
        handle = analyse_document.enqueue(document.pk)

        run_jobs(deliver_twice=True)

        document.refresh_from_db()
        self.assertEqual((document.line_count, document.sha256), (2, sha256(source).hexdigest()))
        self.assertIsNotNone(document.analysed_at)
        saved = self.batch.documents.values("encoding", "line_count", "token_count", "sha256").get()
        self.assertEqual(handle.result(), saved)

    def test_a_broken_file_stays_unanalysed(self):
        document = DocumentFactory(batch=self.batch, source=b"call(1,\n")
        analyse_document.enqueue(document.pk)

        with self.assertRaises(TokenError), self.assertLogs("django_pgbroker"):
            run_jobs()

        document.refresh_from_db()
        self.assertEqual((document.analysed_at, document.sha256), (None, ""))

    def test_a_batch_is_summarised_without_its_broken_files(self):
        (self.folder / "package").mkdir()
        sources = {"top.py": "a = 1\n", "package/good.py": "a = 1\nb = 2\n", "package/broken.py": "call(1,\n"}
        for name, source in sources.items():
            (self.folder / name).write_text(source)
        paths = tuple(self.folder / name for name in sources)
        groups = open_folders(self.batch, paths)
        ingest_hundred(self.batch, paths, groups)
        summary = seal_folders(self.batch, groups)
        assert_enqueued(summarise_folder, folder="package")

        with freeze_clock() as clock, self.assertLogs("django_pgbroker"):
            while run_jobs(raise_errors=False):
                clock.advance(minutes=1)

        self.assertEqual([summary.result()[name] for name in ("folders", "files", "lines")], [2, 2, 3])
        assert_not_enqueued()


class CatalogueTests(TestCase):
    def test_the_retry_lists_the_document(self):
        clock = self.enterContext(freeze_clock())
        entry = CatalogueEntryFactory()
        handle = list_in_catalogue.enqueue(entry.document_id)

        with self.assertRaises(CatalogueBusy), self.assertLogs("django_pgbroker"):
            run_jobs()
        entry.refresh_from_db()
        self.assertEqual((entry.contact_count, entry.listed_at), (1, None))

        clock.advance(minutes=1)
        run_jobs()
        entry.refresh_from_db()
        self.assertIsNotNone(entry.listed_at)
        self.assertEqual(handle.result(), {"contacts": 2})

    def test_a_double_click_enqueues_one_job(self):
        entry = CatalogueEntryFactory()

        list_in_catalogue.enqueue(entry.document_id)
        list_in_catalogue.enqueue(entry.document_id)

        self.assertEqual(len(assert_enqueued(list_in_catalogue, entry.document_id)), 1)


class SummaryTests(SimpleTestCase):
    def test_results_are_added_up(self):
        ctx = FakeJobContext(results=[{"line_count": 1, "token_count": 5}, {"line_count": 2, "token_count": 9}])

        self.assertEqual(summarise_folder(ctx, "json"), {"folder": "json", "files": 2, "lines": 3, "tokens": 14})
