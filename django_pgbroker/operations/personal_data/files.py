"""Find the files in ``PAYLOAD_STORAGE`` that an export or erasure covers."""

from collections.abc import Iterator
from itertools import batched
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.payload import FILE_KEY
from django_pgbroker.operations.personal_data.arguments import Problems
from django_pgbroker.operations.personal_data.selection import BATCH, Selection, in_batches
from django_pgbroker.runtime.payloads import PayloadFile, get_storage, list_files
from django_pgbroker.store.payloads import find_folder
from django_pgbroker.store.personal_data.lookup import StoredJob, find_finished_transactions, find_jobs


class FoundFile(NamedTuple):
    name: str
    job_id: int
    #: ``None`` if the job was deleted or rolled back.
    job: StoredJob | None

    @property
    def is_in_use(self) -> bool:
        return self.job is not None and self.job.file == self.name


def find_files(selection: Selection) -> Iterator[FoundFile]:
    """Yield the selected jobs' files, matching files that an edit has superseded, and all files without a job."""
    request, reader = selection.request, selection.reader

    def is_superseded_match(file: FoundFile, tenant_id: int) -> bool:
        is_candidate = not file.is_in_use and request.covers(tenant_id)
        return is_candidate and reader.is_match(file.name, {FILE_KEY: file.name}, tenant_id)

    files: Iterator[PayloadFile] = iter(())
    if get_settings().payload_storage:
        with reader.problems.catching("payload files"):
            files = list_files(find_folder(request.gateway)[0])
    for batch in batched(files, BATCH):
        # Check the transactions first, so that a job that commits in between is not mistaken for a deleted one.
        finished = find_finished_transactions(request.gateway, (file.transaction for file in batch))
        jobs = find_jobs(request.gateway, (file.job_id for file in batch))
        for file in batch:
            job = jobs.get(file.job_id)
            found = FoundFile(file.name, file.job_id, job)
            if file.transaction not in finished and not found.is_in_use:
                continue
            if job is None or file.job_id in selection.jobs or is_superseded_match(found, job.tenant_id):
                yield found


def report_foreign_files(selection: Selection, problems: Problems) -> None:
    """Report files that a restored or copied database shares with the original, which it must not delete."""
    gateway = selection.request.gateway
    folder = find_folder(gateway)[0]
    own: dict[str, int] = {}
    for batch in in_batches(selection.jobs):
        for job_id, job in find_jobs(gateway, batch).items():
            if job.file and not get_settings().payload_storage:
                problems.add(f"job {job_id}", "Its arguments are in a file. Set PGBROKER['PAYLOAD_STORAGE'].")
                selection.drop_job(job_id)
            elif job.file and not job.file.startswith(f"{folder}/"):
                problems.add(job.file, "The file belongs to the database that this one is a copy of. Delete it there.")
            elif job.file:
                own[job.file] = job_id
    if own:
        _report_unlisted_files(selection, problems, folder, own)


def _report_unlisted_files(selection: Selection, problems: Problems, folder: str, own: dict[str, int]) -> None:
    """Keep a job whose file is missing from the listing, because nothing could find the file afterwards."""
    with problems.catching("payload files"):
        for name in own.keys() - {file.name for file in list_files(folder)}:
            if get_storage().exists(name):
                problems.add(name, "PAYLOAD_STORAGE does not list this file. Use a storage that supports listdir().")
                selection.drop_job(own[name])
