"""The tabs of the job list and their counts."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from django.utils.formats import number_format
from django.utils.translation import gettext as _

from django_pgbroker.domain.states import FINISHED_STATES, JobState
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.queries.job_finder import CLAIMED, PREFETCHED_STATE, TABLE_STATES, Batch
from django_pgbroker.presenters.text import format_count

ALL_STATES = TABLE_STATES["live"] | FINISHED_STATES

#: The parameters that belong to one tab. Other tabs and a new search drop them.
TAB_PARAMETERS = ("state", "prefetched")


class Count(NamedTuple):
    text: str = ""
    #: An explanation of an inexact count.
    explanation: str = ""


class Tab(NamedTuple):
    name: str
    label: str
    states: frozenset[int]
    params: Mapping[str, int]
    url: str = ""
    total: Count = Count()
    is_current: bool = False


def list_tabs(is_search: bool) -> Iterator[Tab]:
    yield Tab("all", _("All"), ALL_STATES, {}) if is_search else Tab("live", _("Live"), TABLE_STATES["live"], {})
    yield from map(_state_tab, (JobState.SCHEDULED, JobState.BLOCKED, JobState.PARKED, JobState.PENDING))
    for name, state, flag in (("prefetched", PREFETCHED_STATE, 1), ("running", JobState.RUNNING, 0)):
        yield Tab(name, state_label(name), frozenset({state}), {"state": JobState.RUNNING.value, "prefetched": flag})
    if not is_search:
        yield Tab("finished", _("Finished"), FINISHED_STATES, {})
    yield from map(_state_tab, sorted(FINISHED_STATES))


def _state_tab(state: JobState) -> Tab:
    return Tab(state.label, state_label(state.label), frozenset({state}), {"state": state.value})


class TabCounts:
    """Count the jobs of a first batch. ``estimates`` are by state, and only valid if nothing is filtered."""

    def __init__(self, batch: Batch, estimates: Mapping[int, int]) -> None:
        self._found = Counter(batch.jobs.values())
        self._incomplete = batch.incomplete
        # The sample doesn't distinguish prefetched jobs from running ones.
        self._estimates = {state: estimates.get(state, 0) for state in batch.incomplete - CLAIMED}

    def of(self, states: frozenset[int]) -> Count:
        found = sum(self._found[state] for state in states)
        if not states & self._incomplete:
            return Count(format_count(found))
        estimate = sum(max(self._found[state], self._estimates.get(state, 0)) for state in states)
        if estimate > found:
            return Count(f"~{_abbreviate(estimate)}", _("Estimated from a sample."))
        if found:
            return Count(f"{format_count(found)}+", _("At least this many. Not all jobs were checked."))
        return Count("0", _("None among the jobs that were checked."))


def _abbreviate(count: int) -> str:
    """Round to two significant digits."""
    count = round(count, 2 - len(str(count)))
    if count < 1_000_000:
        return format_count(count)
    # Translators: A number in millions, such as "1.2M".
    return _("%(millions)sM") % {"millions": number_format(f"{count / 1_000_000:g}")}
