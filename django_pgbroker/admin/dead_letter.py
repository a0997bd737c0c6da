"""The screen of dead letters: the same rows as the archive's, read from their own partition."""

from collections.abc import Mapping
from typing import ClassVar

from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.archived_job import ArchivedJobAdmin
from django_pgbroker.admin.failures.error_filters import FingerprintFilter
from django_pgbroker.admin.job_list.filters import JOB_FILTERS
from django_pgbroker.domain.states import JobState


class DeadLetterAdmin(ArchivedJobAdmin):
    """Archived jobs that exhausted their attempts or may not be retried. They have their own partition."""

    kind = "dead letter"
    states = frozenset({JobState.DEAD})
    is_whole_list_offered = True
    filter_order: ClassVar[Mapping[str, str]] = {"run_group": "run_group_id", "fingerprint": "fingerprint"}
    list_display = ["number", "summary", "ending", "queue", "attempts", "finished"]
    list_filter = (*JOB_FILTERS, FingerprintFilter)
    empty_note = _("There are no dead letters.")

    def index_serves(self, chosen: Mapping[str, str]) -> bool:
        """Fingerprints and run groups have an index. Other filters don't."""
        return chosen.keys() - {"state"} in (set(), {"fingerprint"}, {"run_group"})
