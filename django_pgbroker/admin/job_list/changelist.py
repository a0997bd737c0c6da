"""The job list's ``ChangeList``.

An unfiltered list paginates one table by ID. With a filter or a search, it paginates the results of ``JobFinder``.
"""

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime
from functools import cached_property
from typing import Any, override

from django.contrib import messages
from django.contrib.admin.options import IncorrectLookupParameters
from django.core.signing import BadSignature, Signer
from django.db import DataError
from django.db.models import F, OuterRef, Q, Subquery
from django.http import HttpRequest
from django.utils.text import capfirst
from django.utils.translation import gettext as _

from django_pgbroker.admin.access import can_view_executions
from django_pgbroker.admin.base import Rows
from django_pgbroker.admin.celery_tasks import TaskEnvelope
from django_pgbroker.admin.filters import ConditionFilter
from django_pgbroker.admin.job_list.filters import ANY_TIME, JOB_FILTERS, PERIODS, SEARCH_PERIOD, within
from django_pgbroker.admin.job_list.preview import ArgumentsPreview
from django_pgbroker.admin.job_list.tabs import ALL_STATES, TAB_PARAMETERS, Count, Tab, TabCounts, list_tabs
from django_pgbroker.admin.pagination import AFTER, BEFORE, FURTHER, FURTHER_SCALE, KeysetChangeList
from django_pgbroker.admin.themes import describe_menu
from django_pgbroker.domain.job_search import MAX_SEARCH_LENGTH, MAX_TERMS, parse_search
from django_pgbroker.domain.states import FINISHED_STATES, JobState
from django_pgbroker.domain.validation import MAX_ID, read_fingerprint
from django_pgbroker.models import ArchivedJob, DeadLetter, Job, Worker
from django_pgbroker.models.index_scan import has_id
from django_pgbroker.models.jobs import PREFETCHED_HELP
from django_pgbroker.models.managers import Left
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.models.workers import AWAITS_RECOVERY
from django_pgbroker.operations.queries.job_conditions import has_error
from django_pgbroker.operations.queries.job_finder import (
    CLAIMED,
    FIRST,
    PREFETCHED_STATE,
    TABLE_STATES,
    Batch,
    Criteria,
    Cursor,
    JobFinder,
    rows_of,
)
from django_pgbroker.operations.queries.job_list import estimate_job_counts, find_small_tables
from django_pgbroker.operations.queries.job_search import JobSearch, from_payload, is_untranslatable, last_error
from django_pgbroker.presenters.text import format_count

_MODELS: dict[str, list[Any]] = {"live": [Job], "finished": [ArchivedJob], "dead": [DeadLetter, ArchivedJob]}
ARCHIVE_SCALE = 10
#: A tenant with this few live jobs has them read by ID. Filling a page in ID order could read the whole table.
_FEW_JOBS = 2_000
_PARAMETERS = {*TAB_PARAMETERS, "fingerprint", *(each.parameter_name for each in JOB_FILTERS)}
_ID_FILTERS = ("queue", "job_type", "tenant", "run_group")
_MIXED_COLUMNS = ["number", "state_badge", "summary", "queue", "attempts", "enqueued", "ending"]

#: Columns that are shown only if a job on the page has one of these attributes.
_OPTIONAL_COLUMNS = {"progress_bar": ["progress"], "worker_link": ["worker_name"], "ending": ["error_class", "reason"]}


def viewable_admins(current: Any, request: HttpRequest) -> dict[str, Any]:
    """Return the ``ModelAdmin`` that lists each of ``TABLE_STATES``, if the site has one that the user may view."""
    site, admins = current.admin_site, {}
    for table, models in _MODELS.items():
        for model in models:
            admin = current if issubclass(current.model, model) and current.states & TABLE_STATES[table] else None
            admin = admin or (site.is_registered(model) and site.get_model_admin(model))
            if hasattr(admin, "list_url") and admin.has_view_permission(request):
                admins[table] = admin
                break
    return admins


def table_of(state: int) -> str:
    return next(table for table, states in TABLE_STATES.items() if state in states)


class JobChangeList(KeysetChangeList):
    model_admin: Any
    search: JobSearch | None = None
    #: The query string that searches other fields for a number that was taken as a job ID.
    text_query = ""

    def __init__(self, request: HttpRequest, *args: Any, **kwargs: Any) -> None:
        self.request = request
        super().__init__(request, *args, **kwargs)
        self.title = capfirst(_("jobs"))
        self.has_filters = False  # The template draws menus instead of the sidebar.

    @override
    def get_queryset(self, request: HttpRequest, exclude_parameters: Any = None) -> Rows:
        """Apply the filters. The finder does the search, unless a subclass of the admin has its own."""
        query = self.query = self.query.strip()
        if query and self.model_admin.has_standard_search:
            self.search, self.query = JobSearch(parse_search(query), can_view_executions(request)), ""
        rows = super().get_queryset(request, exclude_parameters)
        self.query = query
        return rows

    @override
    def get_results(self, request: HttpRequest) -> None:
        super().get_results(request)
        if not self.cursor.is_first:
            self.newest_query = self.get_query_string()
        is_own = [job.state in self.model_admin.states for job in self.result_list]
        self.show_admin_actions = any(is_own)
        columns: list[Any] = list(self.list_display)
        if not all(is_own):
            columns = ["action_checkbox"] * ("action_checkbox" in columns and any(is_own)) + _MIXED_COLUMNS
            self.list_display_links = ["number"]
        self.list_display = [name for name in columns if self._has_values(name)]
        self.tabs = list(self._build_tabs())

    @override
    def read_page(self) -> list[Any]:
        self.admins = viewable_admins(self.model_admin, self.request)
        is_scanned = self._needs_finder()
        self.finder = JobFinder(
            {
                table: rows_of(table, self._admin_of(min(TABLE_STATES[table])).get_queryset(self.request))
                for table in self.admins
            },
            self._read_criteria(),
            self.states if is_scanned else frozenset(),
            self.search,
            self.tenant_id,
            find_small_tables(self.queryset.db),
        )
        self.cursor = self._read_cursor() if is_scanned else FIRST
        self.batch = self._find()
        if is_scanned:
            return self._load(self._page_batch())
        if self.tenant_id and self.model is Job and not self.states & self.batch.incomplete:
            ids = [pk for pk, state in self.batch.jobs.items() if state in TABLE_STATES["live"]]
            if len(ids) <= _FEW_JOBS:
                self.queryset = self.queryset.filter(has_id(ids))
        self.queryset = self._with_columns(self.queryset)
        return super().read_page()

    @override
    def url_for_result(self, result: Any) -> str:
        return str(self._admin_of(result.state).page_url(result.pk))

    @cached_property
    def states(self) -> frozenset[int]:
        """The states that the page lists."""
        states: frozenset[int] = self.model_admin.states
        if self.search and "fingerprint" not in self.active_filters:
            states = ALL_STATES
        if "state" in self.active_filters:
            states &= {int(self.active_filters["state"])}
        if JobState.RUNNING in states:
            states |= CLAIMED
        if flag := self.active_filters.get("prefetched"):
            return states & {PREFETCHED_STATE} if flag == "1" else states - {PREFETCHED_STATE}
        return states

    @property
    def _is_customized(self) -> bool:
        """Whether a subclass's own filter or search is active. Only ``self.queryset`` applies those."""
        return bool(self.get_filters_params().keys() - _PARAMETERS or (self.query and not self.search))

    def _needs_finder(self) -> bool:
        if self.search:
            return True
        has_plain_position = bool(self.before or self.after) and self.resume in {"", FURTHER}
        is_filtered = bool(self.active_filters.keys() - {"run_group"})
        return is_filtered and not (self._is_customized or has_plain_position)

    def _admin_of(self, state: int) -> Any:
        return self.model_admin if state in self.model_admin.states else self.admins[table_of(state)]

    def _read_criteria(self) -> Criteria:
        params = self.active_filters
        names = params.keys() - {*TAB_PARAMETERS, "since", "fingerprint"}
        filters = [
            each for each in self.filter_specs if isinstance(each, ConditionFilter) and each.parameter_name in names
        ]
        fingerprint = read_fingerprint(params["fingerprint"]) if "fingerprint" in params else None

        def condition(table: str) -> Q:
            model, is_live = self._admin_of(min(TABLE_STATES[table])).model, table == "live"
            found = Q(*(each.condition(str(each.value()), model) for each in filters))
            if not (is_live and self.search):
                found &= within(params.get("since", ANY_TIME), "created_at" if is_live else "finished_at")
            if fingerprint is not None and table != "finished":
                found &= has_error(fingerprint, is_live=is_live, can_view_executions=can_view_executions(self.request))
            return found

        ids: dict[str, Any] = {f"{name}_id": int(params[name]) for name in _ID_FILTERS if name in params}
        return Criteria(
            condition=condition,
            fingerprint=fingerprint,
            has_worker="worker" in params,
            has_period="since" in params,
            **ids,
        )

    def _find(self) -> Batch:
        if not self.search:
            return self.finder.find(self.cursor)
        if len(self.search.terms) > MAX_TERMS:
            message = _("Search for at most %(terms)s words and %(length)s characters. Put a phrase in quotes.")
            messages.error(self.request, message % {"terms": MAX_TERMS, "length": format_count(MAX_SEARCH_LENGTH)})
            return Batch()
        by_id = None if self.resume else self.search.by_id
        if by_id and (batch := replace(self.finder, search=by_id).find()).jobs:
            self.search, self.text_query = by_id, self.get_query_string({"q": f'"{by_id.terms[0].value}"'})
            return batch
        try:
            batch = self.finder.find(self.cursor)
        except DataError as error:
            if not is_untranslatable(error):
                raise
            return Batch()
        # Live jobs are the expensive part. Without a backlog of them, a search can afford more of the archive.
        is_sparse = batch.unfinished and len(batch.jobs) < self.list_per_page
        if is_sparse and not self.resume and batch.incomplete <= FINISHED_STATES:
            return self.finder.find(FIRST._replace(scale=ARCHIVE_SCALE))
        return batch

    @property
    def _signer(self) -> Signer:
        """The cursor's signer. Its salt binds a cursor to the filters and search that it was created with."""
        return Signer(salt=f"{__name__}{sorted(self.active_filters.items())}{self.query}")

    def _read_cursor(self) -> Cursor:
        try:
            return Cursor(*self._signer.unsign_object(self.resume)) if self.resume else FIRST
        except BadSignature:
            raise IncorrectLookupParameters("Invalid page position.") from None

    def _page_batch(self) -> list[int]:
        """Return the IDs on this page, and link to the pages around it."""
        ids = sorted((pk for pk, state in self.batch.jobs.items() if state in self.states), reverse=True)
        if self.after:
            page = [pk for pk in ids if pk > self.after[0]][-self.list_per_page :]
        else:
            page = [pk for pk in ids if not self.before or pk < self.before[0]][: self.list_per_page]
        resume = self._signer.sign_object(self.batch.cursor, compress=True)
        if page and page[0] != ids[0]:
            self.newer_query = self.position_query(AFTER, (page[0],), resume)
        if page and page[-1] != ids[-1]:
            self.older_query = self.position_query(BEFORE, (page[-1],), resume)
        elif self.batch.unfinished:
            is_sparse = len(ids) < self.list_per_page
            cursor = self.batch.next_cursor(FURTHER_SCALE if is_sparse else 1)
            self.older_query = self.position_query(BEFORE, (MAX_ID,), self._signer.sign_object(cursor, compress=True))
            self.further_query = self.older_query if is_sparse else None
        return page

    def _load(self, ids: list[int]) -> list[Any]:
        by_admin: dict[Any, list[int]] = {}
        for pk in ids:
            by_admin.setdefault(self._admin_of(self.batch.jobs[pk]), []).append(pk)
        if self._is_customized:
            return list(self._with_columns(self.queryset).filter(has_id(ids)))
        jobs: dict[int, Any] = {}
        for admin, own_ids in by_admin.items():
            rows = self._with_columns(admin.get_queryset(self.request).defer(*admin.list_defer))
            # The columns of a mixed list don't include progress.
            rows = rows if by_admin.keys() == {self.model_admin} else rows.prefetch_related(None)
            jobs |= {job.pk: job for job in rows.filter(has_id(own_ids)).order_by("-pk")[: len(own_ids)]}
        return [jobs[pk] for pk in ids if pk in jobs]

    def _with_columns(self, rows: Rows) -> Rows:
        is_live = issubclass(rows.model, Job)
        rows = rows.prefetch_related(None).annotate(
            preview=from_payload(ArgumentsPreview("arguments"), is_live),
            task_envelope=from_payload(TaskEnvelope(), is_live),
        )
        if not is_live:
            return rows
        if can_view_executions(self.request):
            rows = rows.annotate(
                error_class=last_error(F("error_class")), error_start=last_error(Left("error_message", 200))
            )
        if self.request.user.has_perm(f"{self.opts.app_label}.view_worker"):
            rows = rows.annotate(worker_name=Subquery(Worker.objects.filter(pk=OuterRef("worker_id")).values("name")))
        return rows.prefetch_related("progress")

    def _has_values(self, column: Any) -> bool:
        names = _OPTIONAL_COLUMNS.get(column)
        return not names or any(getattr(job, name, None) for job in self.result_list for name in names)

    def _count(self) -> TabCounts | None:
        if self._is_customized or (self.search and not self.cursor.is_first):
            return None
        batch = self.batch if self.cursor.is_first else self.finder.find()
        # An estimate covers a whole table, so it is wrong for a filter or a subclass that hides rows.
        is_filtered = (
            self.search
            or self.active_filters.keys() - {"state", "prefetched"}
            or any(
                admin.get_queryset(self.request).query.where != admin.model.objects.all().query.where
                for admin in self.admins.values()
            )
        )
        return TabCounts(batch, estimate_job_counts(self.queryset.db) if batch.incomplete and not is_filtered else {})

    def _find_lost_states(self) -> set[int]:
        """Return the tabs' states that include jobs that await recovery."""
        claimed = {pk: state for pk, state in self.batch.jobs.items() if state in CLAIMED}
        if not claimed:
            return set()
        lost = Job.objects.using(self.queryset.db).filter(AWAITS_RECOVERY, has_id(list(claimed)))
        return {claimed[pk] for pk in lost.values_list("pk", flat=True)}

    def _build_tabs(self) -> Iterator[Tab]:
        counts, lost_states = self._count(), self._find_lost_states()
        for tab in list_tabs(bool(self.search)):
            admin = self.model_admin if tab.name == "all" else self.admins.get(table_of(min(tab.states)))
            if admin is None:
                continue
            is_current = tab.states == self.states or tab.states < self.states == CLAIMED
            # Another list would reject a filter that it doesn't have.
            dropped = {name for name in self.get_filters_params() if name not in admin.filter_names()}
            dropped.update(() if is_current else TAB_PARAMETERS)
            query = self.get_query_string({**dict.fromkeys(dropped), **tab.params})
            is_narrowed = "fingerprint" in self.active_filters and tab.states > TABLE_STATES["dead"]
            total = counts.of(tab.states) if counts and not is_narrowed else Count()
            has_lost = tab.states < CLAIMED and tab.states & lost_states
            label = _("%(state)s or lost") % {"state": tab.label} if has_lost else tab.label
            yield tab._replace(
                label=label, url=admin.list_url() + query.rstrip("?"), total=total, is_current=is_current
            )

    # The remaining methods are for the template.

    @property
    def default_period(self) -> str:
        return SEARCH_PERIOD if self.search and not self.search.indexed_term else ANY_TIME

    def search_period(self) -> dict[str, Any] | None:
        period = self.active_filters.get("since", self.default_period)
        if not self.search or period == ANY_TIME:
            return None
        widen_query = self.get_query_string({"since": ANY_TIME})
        return {"label": PERIODS[period][1], "widen_query": widen_query, "is_default": "since" not in self.params}

    def search_params(self) -> list[tuple[str, Any]]:
        return [(name, value) for name, value in self.params.items() if name not in {"q", *TAB_PARAMETERS}]

    def menus(self) -> Iterator[dict[str, Any]]:
        for spec in self.filter_specs:
            if getattr(spec, "parameter_name", "") not in {"state", "prefetched"}:
                yield describe_menu(self, spec)

    def clear_query(self) -> str:
        names = [name for name in ("q", *self.get_filters_params()) if self.params.get(name)]
        names = [name for name in names if name not in {"state", "prefetched"}]
        return self.get_query_string(dict.fromkeys(names)) if names else ""

    def prefetched_note(self) -> dict[str, Any] | None:
        if "prefetched" not in self.active_filters:
            return None
        return {"text": PREFETCHED_HELP, "both_query": self.get_query_string({"prefetched": None})}

    @override
    def describe_filters(self) -> str:
        """An empty tab needs no explanation."""
        return super().describe_filters() if self.clear_query() else ""

    def coverage(self) -> Iterator[dict[str, Any]]:
        """Yield how far each unfinished scan got. Only a scan in ID order has a meaningful time."""
        labels = {"live": _("Live"), "finished": _("Finished"), "tag": _("Tagged")}
        for name, result in self.batch.unfinished.items():
            yield {
                "label": labels.get(name.partition("_")[0]) or state_label(name),
                "checked": format_count(result.checked),
                "back_to": datetime.fromisoformat(result.last_created_at) if len(result.last_key) == 1 else None,
            }
