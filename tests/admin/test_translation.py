"""The admin follows the active language. URLs, CSS classes and stored values do not."""

import ast
import re
import struct
from itertools import accumulate
from pathlib import Path

import pytest
from django.utils import translation

from django_pgbroker import admin, presenters
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.schedules.status import ScheduleStatus
from django_pgbroker.domain.states import JobState, Outcome, ParkedReason
from django_pgbroker.domain.worker_status import WorkerStatus
from django_pgbroker.domain.workflows.dependency_states import GroupState, OnFailure
from django_pgbroker.domain.workflows.graph import EdgeStatus
from django_pgbroker.models import ArchivedJob, AuditEntry
from django_pgbroker.models.state_labels import _LABELS
from tests import factories
from tests.admin.pages import detail_url, heading_of, list_url, notices_in
from tests.management.commands import run

pytestmark = pytest.mark.django_db

#: In a compiled catalog, \x04 follows a context and \x00 separates plural forms.
CATALOG = {
    "": "Content-Type: text/plain; charset=UTF-8\nPlural-Forms: nplurals=2; plural=(n != 1);\n",
    "PostgreSQL broker": "PostgreSQL-Vermittler",
    "jobs": "Aufträge",
    "queue": "Warteschlange",
    "attempts": "Versuche",
    "Timing": "Zeiten",
    "Reason": "Begründung",
    "state\x04pending": "ausstehend",
    "job %(id)s (%(state)s)": "Auftrag %(id)s (%(state)s)",
    "Cancel": "Stornieren",
    "cancelled": "storniert",
    "Cancel %(target)s": "%(target)s stornieren",
    "Are you sure you want to cancel %(target)s?": "Möchten Sie %(target)s wirklich stornieren?",
    "%(jobs)s in queue %(queue)s": "%(jobs)s aus %(queue)s",
    "%(count)s job\x00%(count)s jobs": "%(count)s Auftrag\x00%(count)s Aufträge",
    "%(count)s job was %(done)s.\x00%(count)s jobs were %(done)s.": (
        "%(count)s Auftrag wurde %(done)s.\x00%(count)s Aufträge wurden %(done)s."
    ),
    "Go back": "Zurück zur Liste",
}


def compile_catalog(catalog: dict[str, str]) -> bytes:
    """Return the content of a .mo file, so that the tests do not need msgfmt."""
    keys = sorted(catalog)
    texts = [text.encode() for text in (*keys, *(catalog[key] for key in keys))]
    header = struct.pack("<7I", 0x950412DE, 0, len(keys), 28, 28 + 8 * len(keys), 0, 0)
    offsets = accumulate((len(text) + 1 for text in texts), initial=len(header) + 8 * len(texts))
    index = b"".join(struct.pack("<2I", len(text), offset) for text, offset in zip(texts, offsets, strict=False))
    return header + index + b"".join(text + b"\x00" for text in texts)


@pytest.fixture
def german(settings, tmp_path):
    folder = tmp_path / "de" / "LC_MESSAGES"
    folder.mkdir(parents=True)
    (folder / "django.mo").write_bytes(compile_catalog(CATALOG))
    settings.LOCALE_PATHS = [tmp_path]
    with translation.override("de"):
        yield


def test_list_is_translated_but_its_classes_and_filters_are_not(operator, german):
    factories.JobFactory()
    page = operator.get(list_url("job")).content.decode()
    assert heading_of(page) == "Aufträge"
    for text in ("PostgreSQL-Vermittler", "<span>Warteschlange</span>", "<span>Versuche</span>"):
        assert text in page
    assert '<span class="pgb-badge pgb-pending">ausstehend</span>' in page
    assert '?state=0" class="pgb-tab-pending"' in page
    assert "Ausstehend <b>" in page
    assert '<option value="cancel">Stornieren</option>' in page


def test_detail_page_is_translated(operator, german):
    job = factories.JobFactory()
    page = operator.get(detail_url("job", job.pk)).content.decode()
    assert heading_of(page) == f"Auftrag {job.pk} (ausstehend)"
    assert "<h2>Zeiten</h2>" in page
    assert ">Stornieren</button>" in page


def test_show_prints_english_because_scripts_read_it(german):
    out = run("pgbroker_jobs", "show", str(factories.JobFactory().pk)).out
    for text in ("\nTiming:\n", "\nstate\tpending\n"):
        assert text in out


def test_action_works_and_stores_no_translated_text(operator, german):
    jobs = factories.JobFactory.create_batch(3, queue=factories.QueueFactory(name="<b>mail</b>"))
    selection = {"action": "cancel", "index": "0", "_selected_action": [job.pk for job in jobs]}

    page = operator.post(list_url("job"), selection).content.decode()
    assert heading_of(page) == "3 Aufträge aus &lt;b&gt;mail&lt;/b&gt; stornieren"
    for text in ("Möchten Sie 3 Aufträge wirklich stornieren?", "Begründung", "Zurück zur Liste"):
        assert text in page

    response = operator.post(list_url("job"), {**selection, "confirmed": "1", "reason": "duplicate"}, follow=True)
    assert notices_in(response.content.decode(), "success") == ["3 Aufträge wurden storniert."]
    assert ArchivedJob.objects.filter(state=JobState.CANCELLED).count() == 3
    assert list(AuditEntry.objects.values_list("action", "source")) == [("job.cancel", "ui")]
    assert "storniert" not in str([*ArchivedJob.objects.values(), *AuditEntry.objects.values()]).lower()


def test_every_state_has_a_translatable_label():
    enums = (JobState, Outcome, ParkedReason, BreakerState, GroupState, OnFailure, OccurrenceState, Cause)
    labels = {member.label for enum in enums for member in enum}
    labels |= {member.value for enum in (WorkerStatus, ScheduleStatus, EdgeStatus) for member in enum}
    assert labels <= _LABELS.keys()


#: Strings that look like English but are keys, type names, HTTP headers or commands.
NOT_PROSE = {
    "Depth", "Matches", "Dashboard", "manage.py pgbroker_worker --queues {}{}",
    " --database {}", "Location", "Could not query the database {}: {}",
    "Reading from the primary because the replica {} failed: {}",
    "Allow", "Any", "archived job", "dead letter", "not sent", "day of month", "day of week", "root cause",
    "manage.py pgbroker_groups graph '#{}'", "manage.py {}", "manage.py {}{}",
    "pgbroker_workers list%(database)s",
    "pgbroker_queues resume %(queue)s%(database)s", "pgbroker_breakers list%(database)s",
}  # fmt: skip


def unmarked_text(node):
    """Yield string literals that read like English and are not arguments of a gettext function."""
    function = getattr(node.func, "id", "") if isinstance(node, ast.Call) else ""
    # Django never displays the message of IncorrectLookupParameters.
    is_marked = re.fullmatch(r"_|\w*gettext\w*|IncorrectLookupParameters", function)
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    if is_marked or is_docstring or isinstance(node, ast.Assert):
        return
    if isinstance(node, ast.JoinedStr) or (isinstance(node, ast.Constant) and isinstance(node.value, str)):
        parts = getattr(node, "values", [node])
        text = "".join(part.value if isinstance(part, ast.Constant) else "{}" for part in parts)
        if re.search(r"^[A-Z][a-z]+$|[a-z]{2} [a-z{]|} [a-z]{2}", re.sub(r"<[^>]*>|pgb-\S*", "", text)):
            yield text
    else:
        for child in ast.iter_child_nodes(node):
            yield from unmarked_text(child)


def test_all_admin_text_is_marked_for_translation():
    paths = [path for package in (admin, presenters) for path in Path(package.__file__).parent.rglob("*.py")]

    assert {text for path in paths for text in unmarked_text(ast.parse(path.read_text()))} <= NOT_PROSE
