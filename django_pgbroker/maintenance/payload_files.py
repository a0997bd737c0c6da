"""Delete the files in ``PAYLOAD_STORAGE`` whose jobs were deleted or rolled back."""

from django_pgbroker.conf import get_settings
from django_pgbroker.maintenance.duty import MaintenanceTask, TickResult
from django_pgbroker.runtime.payload_files import delete_file, list_files
from django_pgbroker.store.database_roles import require_worker_access
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.held_jobs import find_existing
from django_pgbroker.store.payload_files import find_folder


class PayloadFilePruner(MaintenanceTask):
    """Delete the files in ``PAYLOAD_STORAGE`` whose jobs were deleted or rolled back.

    This needs no lock: a deleted job never comes back, and deleting a file twice is harmless.
    """

    name = "payload_file_pruner"
    interval_seconds = 3600
    # Each deletion can be a network request.
    batch_size = 50
    in_transaction = False

    def __init__(self) -> None:
        self._files: list[tuple[int, str]] = []
        self.calls_service = get_settings().payload_storage is not None

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Check the next ``batch`` files."""
        if get_settings().payload_storage is None:
            return TickResult(0)
        self._files = self._files or _list_files(gateway)
        files = self._files[-batch:]
        del self._files[-batch:]
        existing = find_existing(gateway, [job_id for job_id, _ in files])
        # A job that row-level security hides would look deleted.
        require_worker_access(gateway)
        unused = [(job_id, name) for job_id, name in files if job_id not in existing]
        for index, (_, name) in enumerate(unused):
            try:
                delete_file(name)
            except Exception:
                # Only this file waits for the next listing.
                self._files += unused[index + 1 :]
                raise
        return TickResult(len(unused), has_more=bool(self._files))


def _list_files(gateway: Gateway) -> list[tuple[int, str]]:
    """Return the job ID and name of each file whose transaction has finished."""
    folder, horizon = find_folder(gateway)
    return [(file.job_id, file.name) for file in list_files(folder) if file.transaction < horizon]
