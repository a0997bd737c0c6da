"""Find the files in ``PAYLOAD_STORAGE`` that an export or erasure covers."""

import json
from collections.abc import Container, Iterator
from contextlib import suppress
from itertools import batched, chain
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY
from django_pgbroker.domain.personal_data.audit import as_dict
from django_pgbroker.domain.personal_data.messages import may_be_message
from django_pgbroker.operations.personal_data.arguments import Problems
from django_pgbroker.operations.personal_data.selection import BATCH, Selection, in_batches
from django_pgbroker.runtime.payload_files import PayloadFile, SharedFolder
from django_pgbroker.runtime.payloads import get_storage, read_payload
from django_pgbroker.store.personal_data.lookup import StoredJob, find_finished_transactions, find_jobs

_SHARED = (
    "A copy of this database may need the file, and a restart or a failover looks like a copy. Workers delete it "
    "within 30 days after its last use. If there is no copy, you can delete it now."
)
_OUTSIDE = "The file is outside this database's folder. Delete it yourself if no other database needs it."


class FoundFile(NamedTuple):
    name: str
    job_id: int
    #: ``None`` if the job was deleted or rolled back.
    job: StoredJob | None

    @property
    def is_in_use(self) -> bool:
        return self.job is not None and self.job.file == self.name


def find_files(selection: Selection, folder: SharedFolder, used: Container[str] = ()) -> Iterator[FoundFile]:
    """Yield the selected jobs' files, matching files that an edit has superseded, and all files without a job.

    Another database can have the same job ID, so its file only counts if a job here uses it, or if it may have the
    data. ``used`` has the files of the selected jobs that have just been deleted.
    """
    request, reader = selection.request, selection.reader

    def is_superseded_match(file: FoundFile, tenant_id: int) -> bool:
        is_candidate = not file.is_in_use and request.covers(tenant_id)
        return is_candidate and reader.is_match(file.name, {FILE_KEY: file.name}, tenant_id)

    files: Iterator[PayloadFile] = iter(())
    if get_settings().payload_storage:
        with reader.problems.catching("payload files"):
            files = chain(folder.list_files(), folder.list_former_files())
    for batch in batched(files, BATCH):
        # Check the transactions first, so that a job that commits in between is not mistaken for a deleted one.
        finished = find_finished_transactions(request.gateway, (file.transaction for file in batch))
        jobs = find_jobs(request.gateway, (file.job_id for file in batch))
        for file in batch:
            job = jobs.get(file.job_id)
            found = FoundFile(file.name, file.job_id, job)
            if not (found.is_in_use or folder.is_own(file)):
                if file.name in used or _may_have_data(selection, found):
                    yield found._replace(job=job if job and request.covers(job.tenant_id) else None)
            elif file.transaction not in finished and not found.is_in_use:
                continue
            elif job is None or file.job_id in selection.jobs or is_superseded_match(found, job.tenant_id):
                yield found


def _may_have_data(selection: Selection, file: FoundFile) -> bool:
    """A file doesn't name its tenant, so it can't be decrypted either. Erasure counts each that it can't rule out."""
    request, match = selection.request, selection.request.match
    is_doubtful = selection.for_erasure and (file.job is None or request.covers(file.job.tenant_id))
    if match is None:
        return is_doubtful
    # The file's owner may have deleted it.
    with selection.reader.problems.catching(file.name), suppress(InvalidPayload):
        stored = json.loads(read_payload(json.dumps({FILE_KEY: file.name})))
        encrypted = as_dict(stored.get(ENCRYPTED_KEY))
        if is_doubtful and encrypted and (may_be_message({*stored, *encrypted}) or match.names & encrypted.keys()):
            return True
        return selection.reader.has_value(stored, file.name if is_doubtful else None)
    return False


def find_deletable_files(selection: Selection, problems: Problems, used: Container[str] = ()) -> Iterator[FoundFile]:
    """Like ``find_files()``, but leave the files that another database may need, and report them."""
    folder = SharedFolder(selection.request.gateway)
    for file in find_files(selection, folder, used):
        may_delete = False
        with selection.reader.problems.catching("payload files"):
            may_delete = folder.may_delete(file.name)
        if may_delete:
            yield file
        elif file.job_id in selection.known_jobs or _may_have_data(selection, file):
            problems.add(file.name, _SHARED if folder.parse(file.name) else _OUTSIDE)


def check_files(selection: Selection, problems: Problems) -> set[str]:
    """Before the jobs are deleted, report the files that will stay. Return the names of the others."""
    gateway = selection.request.gateway
    folder = SharedFolder(gateway)
    deletable: dict[str, int] = {}
    for batch in in_batches(selection.jobs):
        for job_id, job in find_jobs(gateway, batch).items():
            if job.file and not get_settings().payload_storage:
                problems.add(f"job {job_id}", "Its arguments are in a file. Set PGBROKER['PAYLOAD_STORAGE'].")
                selection.drop_job(job_id)
            elif job.file:
                with problems.catching("payload files"):
                    if folder.may_delete(job.file):
                        deletable[job.file] = job_id
                    else:
                        problems.add(job.file, _SHARED if folder.parse(job.file) else _OUTSIDE)
    # Keep a job whose file is missing from the listing, because nothing could find the file afterwards.
    with problems.catching("payload files"):
        for name in deletable.keys() - {file.name for file in folder.list_files()} if deletable else ():
            if get_storage().exists(name):
                problems.add(name, "PAYLOAD_STORAGE does not list this file. Use a storage that supports listdir().")
                selection.drop_job(deletable[name])
    return set(deletable)
