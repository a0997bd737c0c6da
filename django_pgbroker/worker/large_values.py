"""Count the bytes of the large arguments and results that a worker holds."""

import threading
from collections.abc import Callable, Container, Iterable

from django_pgbroker.domain.records import ClaimedJob


class LargeValues:
    """The size of one value for each of some claims, until the claim ends. Thread-safe."""

    def __init__(self, find_claim: Callable[[int], ClaimedJob | None]) -> None:
        self._find_claim = find_claim
        self._lock = threading.Lock()
        #: By job ID, the fencing token and the size.
        self._sizes: dict[int, tuple[int, int]] = {}
        self.total_bytes = 0

    def __len__(self) -> int:
        return len(self._sizes)

    def add(self, job_id: int, lease_token: int, size: int) -> None:
        with self._lock:
            _, replaced = self._sizes.get(job_id, (0, 0))
            self._sizes[job_id] = (lease_token, size)
            self.total_bytes += size - replaced

    def forget_ended(self) -> None:
        if not self._sizes:
            return
        with self._lock:
            self._sizes = {
                job_id: (token, size)
                for job_id, (token, size) in self._sizes.items()
                if (claim := self._find_claim(job_id)) and claim.lease_token == token
            }
            self.total_bytes = sum(size for _, size in self._sizes.values())

    def list_claims(self) -> Iterable[ClaimedJob]:
        return filter(None, map(self._find_claim, self._sizes.copy()))

    def count_bytes(self, *, without: Container[int]) -> int:
        """Return the total size, apart from the values of the jobs with these IDs."""
        return sum(size for job_id, (_, size) in self._sizes.copy().items() if job_id not in without)
