"""Decide which tasks wait for a database. The sidecar runs the tests, but the tasks connect in other processes."""

from django.db import OperationalError, connections

from django_pgbroker.domain.failures.classification import name_class
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.refusals import DatabaseRefusal, Refused, suspect_login
from django_pgbroker.runtime.db.refusals import try_for_other_process
from django_pgbroker.worker.handlers.link import Directory
from django_pgbroker.worker.handlers.outages import Outage
from django_pgbroker.worker.handlers.postponing import ConnectionWaits


class TaskWaits(ConnectionWaits):
    """The ``ConnectionWaits`` of Celery's worker."""

    def __init__(self, directory: Directory) -> None:
        super().__init__(directory, "celery.delivery_failed", try_for_other_process)

    def note_result(self, claim: ClaimedJob, result: AttemptResult) -> None:
        if refusal := result.refusal:
            self.note(claim, refusal)
            may_be_login = refusal.refused is Refused.LOGIN
        else:  # The error has lost its frames, so a failed login to another alias looks like any other.
            may_be_login = result.error is not None and result.error.error_class == name_class(OperationalError)
        if may_be_login:
            self._suspect_own_database()

    def _suspect_own_database(self) -> None:
        """Aliases often share a server or a password, so tasks wait until a test of the queue's own has succeeded."""
        suspicion = suspect_login(self._directory.database)
        known = [each.refusal for each in self.outages.list_current() if self.can_hold_every_type(each.refusal)]
        self.outages.add(suspicion._replace(problem=(known[0] if known else suspicion).problem, has_lost_job=True))

    def can_hold_every_type(self, refusal: DatabaseRefusal) -> bool:
        """A full server can't, because the task that failed may only have met a statement timeout."""
        return refusal.refused is Refused.LOGIN and super().can_hold_every_type(refusal)

    def find_refusal(self, claim: ClaimedJob) -> DatabaseRefusal | None:
        """Return why the task must not start."""
        for outage in self._list_blocking(claim):
            if not outage.test() and outage in self._list_blocking(claim):  # The test can change the refusal.
                return outage.refusal
        return None

    def _list_blocking(self, claim: ClaimedJob) -> list[Outage]:
        outages = [each for each in self.list_outages(claim) if not _may_be_full_of_ours(each.refusal)]
        return sorted(outages, key=lambda each: not self.can_hold_every_type(each.refusal))


def _may_be_full_of_ours(refusal: DatabaseRefusal) -> bool:
    """Children that keep their connections may be what fills the server, and can still run the task."""
    database = connections.settings[refusal.alias or ""]
    keeps_connections = database["CONN_MAX_AGE"] != 0 or database["OPTIONS"].get("pool")
    return bool(keeps_connections) and refusal.refused is Refused.ANOTHER_CONNECTION
