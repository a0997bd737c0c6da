"""No admin page renders a stored value as markup or as a link."""

from html.parser import HTMLParser
from typing import Any

import pytest
from django.db import transaction
from django.test import Client
from django.utils.html import escape

from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.models import ArchivedJob, BreakerChange, Execution, Job, LimitKey, Worker
from django_pgbroker.models import JobType as Type
from tests import factories
from tests.admin.action_urls import ACTION_URLS
from tests.admin.pages import list_url, url_of

pytestmark = [pytest.mark.slow, pytest.mark.django_db]

#: Markup is dangerous anywhere in a text, so those cases share one. A URL scheme only matters at the start.
MALICIOUS_TEXTS = [
    '"><svg/onload=alert(1)></pre></textarea><script>alert(1)</script>',
    "javascript:alert(1)<img src=x onerror=alert(1)>",
    "https://evil.example/now {{7*7}}{% now 'Y' %} a'b %s %(x)s",
]


#: The actions that have a confirmation page.
CONFIRMATION_PAGES = {
    f"question of {each}"
    for each in ACTION_URLS
    if each.action.needs_reason
    or each.action.name
    in {
        "queue.set",
        "limit.set",
        "limit.reset",
        "worker.drain",
        "worker.resize",
        "worker.pause_queue",
        "error.note",
        "run_group.redrive",
        "schedule.edit",
        "schedule.backfill",
    }
    or (each.model, each.action.name) == ("errorgroup", "job.redrive")
}


class Markup(HTMLParser):
    """Collects a page's elements, attribute names and link targets."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.elements: list[tuple[str, tuple[str, ...]]] = []
        self.targets: list[str] = []
        self.feed(page)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if tag != "wbr":  # Inserted into long names to allow line breaks.
            self.elements.append((tag, tuple(name for name, _ in attrs)))
        self.targets += [value or "" for name, value in attrs if name in {"href", "src", "action"}]


def make_rows_with_text(text: str) -> dict[str, Any]:
    queue = factories.QueueFactory(
        name=text, paused_at=factories.timezone.now(), paused_by=text, pause_reason=text, pending_count=1
    )
    names = {
        "queue": queue,
        "job_type": factories.JobTypeFactory(name=text),
        "tenant": factories.TenantFactory(name=text),
    }
    worker = factories.WorkerFactory(
        name=text, hostname=text, version=text, queues={text: 5}, stop_reason=text, job_type_ids=[names["job_type"].pk]
    )
    job = factories.JobFactory(running=True, worker=worker, **names)
    Job.objects.filter(pk=job.pk).update(is_tracked=True)
    factories.JobProgressFactory(job=job, stage=text)
    texts = {"created_by": text, "correlation_id": text}
    type(job.payload).objects.filter(pk=job.pk).update(arguments={text: [text]}, headers={text: text}, **texts)
    error = {"error_class": text, "error_message": text, "reason": text}
    dead = factories.ArchivedJobFactory(
        dead=True, arguments={text: text}, headers={text: text}, result={text: text}, **names, **error, **texts,
        progress={"done": 1, "total": 2, "stage": text},
    )  # fmt: skip
    for job_id in (job.pk, dead.pk):
        factories.JobStepFactory(job_id=job_id, name=text, result=text)
        factories.JobStepFactory(job_id=job_id, name="", result=text)
    execution = factories.ExecutionFactory(
        failed=True, worker=worker, job_id=dead.pk, **names, **(error | {"traceback": text})
    )
    group = factories.ErrorGroupFactory(
        fingerprint=dead.fingerprint, dead_count=1, error_class=text, message=text, traceback=text, note=text,
        noted_by=text, mute_reason=text, muted_by=text, muted_at=factories.timezone.now(),
    )  # fmt: skip
    factories.ErrorGroupMemberFactory(fingerprint=group.pk, **names)
    factories.AuditEntryFactory(
        actor=text, source=text, action=text, reason=text, target={"jobs": [job.pk]}, before={text: text}, after=[text]
    )
    audit_entry = factories.AuditEntryFactory(
        actor=text, source=text, action=text, reason=text, target={"queue": text}, before={text: text}, after=[text]
    )
    Type.objects.filter(name=text).update(
        quarantined_at=factories.timezone.now(), quarantined_by=text, quarantine_reason=text
    )
    breaker = factories.BreakerFactory(
        name=text, state=1, changed_by=text, change_reason=text, job_type_ids=[names["job_type"].pk], queue=queue
    )
    BreakerChange.objects.create(breaker=breaker, from_state=0, to_state=1, actor=text, reason=text)
    outer = factories.RunGroupFactory(name=f"{text} outer", tenant=names["tenant"])
    run_group = factories.RunGroupFactory(
        name=text, tenant=names["tenant"], parent=outer, created_by=text, reason=text, unsealed=True, failed_count=1,
        member_count=2,
    )  # fmt: skip
    factories.RunGroupFactory(name=f"{text} inner", tenant=names["tenant"], parent=run_group)
    Job.objects.filter(pk=job.pk).update(run_group=run_group)
    ArchivedJob.objects.filter(pk=dead.pk).update(run_group=run_group)
    for number, job_id in enumerate((job.pk, dead.pk)):
        factories.JobNameFactory(job_id=job_id, run_group=run_group, name=f"{text} {number}", tenant=names["tenant"])
        factories.JobNameFactory(job_id=job_id, name=f"{text} {number}", tenant=names["tenant"])
        factories.JobDependencyFactory(job_id=job_id, signal=text, reason=text)
        factories.JobDependencyFactory(job_id=job_id, depends_on_group=run_group, reason=text)
        factories.JobDependencyFactory(job_id=job_id, is_deferred=True, wanted={"kind": "job", "key": text})
    factories.JobDependencyFactory(job_id=dead.pk, depends_on_job_id=job.pk, is_deferred=True, reason=text)
    definition = {"job": "shop.send_receipt", "arguments": {text: text}, "cron": "0 7 * * *", "tz": "Europe/Berlin"}
    schedule = factories.ScheduleFactory(
        name=text, tenant=names["tenant"], definition=read_schedule(definition).as_json(), failure=text, failures=1,
        created_by=text,
    )  # fmt: skip
    removed = factories.ScheduleFactory(
        name=f"{text} removed", tenant=names["tenant"], definition={"tz": text}, is_enabled=False, owner=text,
        disabled_at=factories.timezone.now(), disabled_by=text, disabled_reason=text,
        removed_at=factories.timezone.now(),
    )  # fmt: skip
    occurrence = factories.ScheduleRunFactory(schedule=schedule, job_id=dead.pk)
    limit = factories.LimitFactory(name=f"tenant:{text}", target_id=names["tenant"].pk, overridden_by=text)
    LimitKey.objects.create(pk=1, limit=limit, tenant=names["tenant"], key=text)
    return {
        "limit": limit,
        "tenant": names["tenant"],
        "removed": removed,
        "breaker": breaker,
        "rungroup": run_group,
        "schedule": schedule,
        "schedulerun": occurrence,
        "signal": factories.SignalFactory(name=text, sent_by=text, payload={text: text}, tenant=names["tenant"]),
        "jobtype": names["job_type"],
        "auditentry": audit_entry,
        "errorgroup": group,
        "job": job,
        "archivedjob": dead,
        "deadletter": dead,
        "execution": execution,
        "queue": queue,
        "worker": worker,
    }


def read_all_pages(browser: Client, text: str) -> dict[str, str]:
    """Render every page for rows whose text fields contain ``text``, then roll the rows back."""
    with transaction.atomic():
        rows = make_rows_with_text(text)
        removed = rows.pop("removed")
        urls = {"page of a removed schedule": url_of("schedule", removed)}
        urls |= {f"list of {model}": list_url(model) for model in rows}
        urls |= {f"page of {model}": url_of(model, row) for model, row in rows.items()}
        urls["filtered list"] = f"{list_url('job')}?queue={rows['queue'].pk}"
        pages = {name: browser.get(url).content.decode() for name, url in urls.items()}
        asked = {f"question of {each}": each.of(rows[each.model]) for each in ACTION_URLS if each.is_for_row}
        pages |= {
            name: browser.post(url, follow=True).content.decode()
            for name, url in asked.items()
            if name in CONFIRMATION_PAGES
        }
        selected = {"action": "move", "index": "0", "_selected_action": [rows["job"].pk]}
        pages["question of an action"] = browser.post(list_url("job"), selected).content.decode()
        refused = {
            "action": "move",
            "index": "0",
            "_selected_action": [rows["job"].pk],
            "confirmed": "1",
            "queue": text,
        }
        pages["refused answer"] = browser.post(list_url("job"), refused).content.decode()
        chosen = f"{list_url('job')}cancel/?queue={rows['queue'].pk}"
        pages["message"] = browser.post(chosen, follow=True).content.decode()
        transaction.set_rollback(True)
    return pages


def test_malicious_text_adds_no_element_attribute_or_link(operator: Client):
    harmless = {name: Markup(page) for name, page in read_all_pages(operator, "plain words").items()}

    for text in MALICIOUS_TEXTS:
        for name, page in read_all_pages(operator, text).items():
            markup = Markup(page)
            assert markup.elements == harmless[name].elements, (name, text)
            # The text may appear as an encoded value in the query string of an admin link.
            elsewhere = [target.partition("?")[0] for target in markup.targets]
            assert not [each for each in elsewhere if "evil" in each or each.startswith("javascript")], (name, text)
            assert escape(text) in page.replace("<wbr>", ""), (name, text)


def test_stored_text_appears_escaped_on_every_page(operator: Client):
    """Otherwise the test above would pass on pages that show nothing."""
    rows = make_rows_with_text("<b>shop&co</b>")
    del rows["removed"]

    for model, row in rows.items():
        assert "&lt;b&gt;shop&amp;co&lt;/b&gt;" in operator.get(list_url(model)).content.decode(), model
        assert "&lt;b&gt;shop&amp;co&lt;/b&gt;" in operator.get(url_of(model, row)).content.decode(), model


def test_search_term_is_escaped(operator: Client):
    page = operator.get(list_url("job"), {"q": "<script>alert(1)</script>"}).content.decode()

    assert "<script>alert" not in page
    assert "&lt;script&gt;alert" in page


def test_page_renders_with_control_characters_in_a_name(operator: Client):
    worker = factories.WorkerFactory(name="\x1b[31m\u202egnp\u202c\x7f")

    assert operator.get(url_of("worker", worker)).status_code == 200
    assert Worker.objects.count() == 1
    assert not Job.objects.exists()
    assert not Execution.objects.exists()
