"""Every action does what its page showed, whatever changes before the submit, and reports what it did."""

from datetime import timedelta
from typing import Any, NamedTuple

import pytest
from django.contrib.admin import ModelAdmin
from django.contrib.auth import get_user_model
from django.db import transaction
from django.test import Client
from django.utils import timezone
from django.utils.html import strip_tags

from django_pgbroker import discard_jobs, job, pause_queue_on_worker, redrive_jobs, resume_queue_on_worker
from django_pgbroker.domain.actions import ACTIONS, REENCRYPT_JOB, SYNC_SCHEDULE
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, JobPayload, Queue, ScheduleRun
from django_pgbroker.registry import registry
from tests import factories
from tests.admin.action_urls import ACTION_URLS, BULK_ACTION_URLS, VALUES, make_job, snapshot_rows
from tests.admin.forms import Form, find_button, find_confirmation
from tests.admin.pages import detail_url, levels_of, list_url
from tests.messages import numbers_in

pytestmark = [pytest.mark.django_db, pytest.mark.usefixtures("receipts")]

LATER = timezone.now() + timedelta(days=1)


def someone_sets(**values):
    return lambda row: type(row).objects.filter(pk=row.pk).update(**values)


def finish(row):
    JobPayload.objects.filter(pk=row.pk).delete()
    if Job.objects.filter(pk=row.pk).delete()[0]:
        factories.ArchivedJobFactory(id=row.pk)
    else:
        discard_jobs(row.pk, actor="bob")


def die_again(row):
    if isinstance(row, Job):
        return finish(row)
    return ArchivedJob.objects.filter(pk=row.pk).update(finished_at=timezone.now())


def delete(row):
    type(row).objects.filter(pk=row.pk).delete()


def pause_again(row):
    Queue.objects.filter(pk=row.pk).update(paused_at=timezone.now(), paused_by="bob", pause_reason="fraud")


def pause_again_on_worker(row):
    resume_queue_on_worker(row.pk, "away", actor="bob")
    pause_queue_on_worker(row.pk, "away", actor="bob")


def edit(row):
    (JobPayload if isinstance(row, Job) else ArchivedJob).objects.filter(pk=row.pk).update(arguments={"order_id": 99})


def add_pending(row):
    return factories.JobFactory(queue=row)


def add_dead(row):
    group = row if row._meta.model_name == "rungroup" else None
    return factories.ArchivedJobFactory(dead=True, run_group=group, finished_at=timezone.now())


class Race(NamedTuple):
    """What happens to an object between its confirmation and the submit.

    Attributes:
        spares: Whether the action proceeds, without the job that ``change`` returns. Otherwise it does nothing.
    """

    change: Any
    spares: bool = False


STOP = someone_sets(stopped_at=timezone.now())
QUARANTINE = someone_sets(quarantined_at=LATER, quarantined_by="bob", quarantine_reason="again")
MUTE = someone_sets(muted_at=LATER, muted_by="bob", mute_reason="again")
OVERRIDE = someone_sets(maximum=1, overridden_at=LATER, overridden_by="bob")
DISABLE = someone_sets(is_enabled=False, disabled_at=LATER, disabled_by="bob", disabled_reason="again")


def redefine(row):
    type(row).objects.filter(pk=row.pk).update(definition=row.definition | {"cron": "0 4 * * *"}, updated_at=LATER)


#: The races of each action on one object, by its page and name. Every object can also be deleted.
RACES = {
    **{f"job.{name}": [Race(finish)] for name in ("cancel", "run_now", "postpone", "set_priority", "move", "release")},
    **{f"job.{name}": [Race(finish), Race(die_again)] for name in ("retry", "redrive", "discard")},
    "job.edit": [Race(finish), Race(edit)],
    "job.clone": [],
    "job.reveal": [],
    "errorgroup job.redrive": [Race(add_dead, spares=True)],
    "errorgroup job.discard": [Race(add_dead, spares=True)],
    "queue.pause": [Race(pause_again)],
    "queue.resume": [Race(pause_again)],
    "queue.set": [Race(someone_sets(ageing_seconds=5))],
    "queue.purge": [Race(add_pending, spares=True)],
    **{f"worker.{name}": [Race(STOP)] for name in ("drain", "stop", "pause_queue")},
    "worker.resume_queue": [Race(STOP), Race(pause_again_on_worker)],
    "worker.resize": [Race(STOP), Race(someone_sets(ordered_concurrency=9))],
    **{f"{kind}.{name}": [Race(QUARANTINE)] for kind in ("job_type", "error") for name in ("quarantine", "release")},
    "breaker.open": [Race(someone_sets(state=1, changed_by="bob", changed_at=LATER))],
    "breaker.close": [Race(someone_sets(state=1, changed_by="bob", changed_at=LATER))],
    "limit.set": [Race(OVERRIDE)],
    "limit.reset": [Race(OVERRIDE)],
    "tenant limit.set": [],
    "error.mute": [Race(MUTE)],
    "error.unmute": [Race(MUTE)],
    "error.note": [Race(someone_sets(note="read this first"))],
    "run_group.cancel": [],
    "run_group.redrive": [Race(add_dead, spares=True)],
    "run_group.seal": [Race(someone_sets(sealed_at=LATER))],
    "schedule.edit": [Race(redefine)],
    "schedule.enable": [Race(DISABLE)],
    "schedule.disable": [Race(DISABLE)],
    "schedule.run_now": [Race(redefine)],
    "schedule.backfill": [Race(redefine)],
    "schedule.delete": [Race(redefine)],
}
#: These create an object from their form alone.
CREATING = {"job.enqueue", "signal.send", "schedule.create"}


def list_cases():
    for address in (each for each in ACTION_URLS if each.is_for_row):
        races = RACES.get(f"{address.model} {address.action.name}", RACES.get(address.action.name, []))
        for number, race in enumerate([*races, Race(delete)]):
            yield pytest.param(address, race, id=f"{address}-{number}")


def test_the_table_covers_every_declared_action():
    declared = {action.name for action in ACTIONS} - {SYNC_SCHEDULE.name, REENCRYPT_JOB.name}
    assert {name.rpartition(" ")[2] for name in RACES} | CREATING == declared


def log_in_for(address):
    """Staff with this permission alone also get the buttons that others replace."""
    user = get_user_model().objects.create_user("ada", is_staff=True)
    permissions = user.user_permissions.model.objects.filter(content_type__app_label="django_pgbroker")
    user.user_permissions.set(permissions.filter(codename__startswith="view_"))
    user.user_permissions.add(*permissions.filter(codename=address.action.permission))
    browser = Client()
    browser.force_login(user)
    return browser


def open_form(browser, address, page_url, row):
    """Return the last form before the action, filled in, and its page if that is a confirmation."""
    action, values = address.action, {"reason": "a good one", **VALUES.get(address.action.name, {})}
    button = find_button(browser.get(page_url), address.of(row))
    asks = action.parameters or action.needs_reason or action.takes_reason or action.tone or not action.title
    if address.is_for_row and not asks:
        return button, None
    page = button.submit(browser)
    if action.name == "job.enqueue":
        page = browser.post(button.url, {"job_type": values["job_type"]})
    elif action.name == "schedule.backfill":
        page = browser.post(button.url, values | {"preview": "1"})
    form = find_confirmation(page)
    return Form(form.url, form.values | values), page


def text_of(page):
    return " ".join(strip_tags(str(message)) for message in page.context["messages"])


def make_row(address):
    if address.action.name == "job.reveal":
        declared = registry.get("shop.send_receipt")
        registry.forget(declared.name)
        job(declared.name, sensitive=["order_id"])(declared.handler)
    return address.make_row()


@pytest.mark.parametrize(("address", "race"), list(list_cases()))
def test_action_on_one_object(address, race):
    browser, row = log_in_for(address), make_row(address)
    form, _page = open_form(browser, address, detail_url(address.model, row.pk), row)
    newer = race.change(row)
    before = snapshot_rows()

    page = form.submit(browser)

    # A form with entered values may be shown again instead.
    assert page.status_code == 200
    assert page.redirect_chain or address.action.name in {"job.edit", "schedule.backfill"}
    assert "Perhaps it was deleted" not in text_of(page)
    if race.spares:
        assert (levels_of(page), AuditEntry.objects.filter(target__has_key="jobs").get().count) == (["success"], 1)
        assert type(newer).objects.get(pk=newer.pk).state == newer.state
    else:
        assert snapshot_rows() == before
        assert "success" not in levels_of(page)
        assert "Nothing was changed" in text_of(page)


@pytest.mark.parametrize("how", ["matching", "selected"])
@pytest.mark.parametrize("address", [each for each in BULK_ACTION_URLS if each.action.subject == "job"], ids=str)
def test_action_on_several_jobs(address, how):
    browser = log_in_for(address)
    factories.QueueFactory(name="other")
    first, *others = (make_job(address.model, address.action.filter_states) for _ in range(3))
    late = make_job(address.model, address.action.filter_states)
    type(late).objects.filter(pk=late.pk).update(queue=Queue.objects.get(name="other"))
    url = f"{list_url(address.model)}?queue={first.queue_id}"
    if how == "matching":
        form, asked = open_form(browser, address, url, first)
    else:
        ticked = [each.pk for each in (first, *others)]
        asked = browser.post(url, {"action": address.action.slug, "index": "0", "_selected_action": ticked})
        form = find_confirmation(asked)
        form.values |= {"reason": "a good one", **VALUES.get(address.action.name, {})}
    assert numbers_in(asked.context["title"]) == [3]
    assert f"3 {JobState(first.state).label}" in asked.context["choice"].remark
    # An older job starts to match, a new one arrives, and one that was shown goes.
    type(late).objects.filter(pk=late.pk).update(queue=first.queue)
    make_job(address.model, address.action.filter_states)
    delete(first)

    page = form.submit(browser)

    assert (page.status_code, page.redirect_chain) == (200, [(url, 302)])
    reported = {each.level_tag: numbers_in(str(each))[0] for each in page.context["messages"]}
    assert reported == {"success": 2, "warning": 1}
    assert AuditEntry.objects.get().target["jobs"] == [each.pk for each in others]


@pytest.mark.parametrize("slug", ["enable", "run_now"])
def test_action_on_several_schedules_waits_for_a_look_at_the_one_that_changed(operator, slug):
    schedules = factories.ScheduleFactory.create_batch(2, is_enabled=False)
    ticked = [each.pk for each in schedules]
    asked = operator.post(list_url("schedule"), {"action": slug, "index": "0", "_selected_action": ticked})
    for change in (DISABLE, redefine):
        change(schedules[1])
    before = snapshot_rows()

    page = find_confirmation(asked).submit(operator)

    assert (snapshot_rows(), ScheduleRun.objects.count()) == (before, 0)
    assert schedules[1].name in text_of(page)


def test_old_page_does_not_lift_a_newer_pause(operator):
    queue = factories.QueueFactory(name="mail", paused_at=timezone.now(), paused_by="ada")
    button = find_button(operator.get(detail_url("queue", queue.pk)), f"{list_url('queue')}{queue.pk}/resume/")
    pause_again(queue)
    assert levels_of(button.submit(operator)) == ["error"]

    asked = operator.post(button.url)
    assert "fraud" in asked.context["choice"].remark
    find_confirmation(asked).submit(operator, reason="checked")
    assert (Queue.objects.get(pk=queue.pk).paused_at, AuditEntry.objects.get().reason) == (None, "checked")


def test_old_dashboard_does_not_replace_a_newer_pause(operator):
    queue = factories.JobFactory(queue__name="mail").queue
    button = find_button(operator.get("/admin/django_pgbroker/"), f"{list_url('queue')}{queue.pk}/pause/")
    pause_again(queue)
    assert levels_of(button.submit(operator)) == ["error"]


def test_job_page_opens_while_the_job_moves(operator, monkeypatch):
    """The job is redriven between the view's first look at it and Django's."""
    dead = factories.ArchivedJobFactory(dead=True)
    change_view = ModelAdmin.change_view

    def redrive_first(*args):
        redrive_jobs(dead.pk, actor="bob")
        return change_view(*args)

    monkeypatch.setattr(ModelAdmin, "change_view", redrive_first)
    page = operator.get(detail_url("deadletter", dead.pk), follow=True)
    assert (page.context["original"].pk, levels_of(page)) == (dead.pk, [])


EXTREMES = (
    "9" * 400, "-" + "9" * 30, "1e308", "-1e308", "1e-320", "nan", "inf", "0", "999999999 w", "9999-12-31T23:59",
    "0001-01-01T00:00", "9999-12-31T23:59-23:59", "\x00", "²", "[" * 5_000, '"\\ud800"', '{"a": 1e999}',
)  # fmt: skip


@pytest.mark.parametrize(
    "address",
    {(each.action, each.model if each.action.subject != "job" else ""): each for each in ACTION_URLS}.values(),
    ids=str,
)
def test_no_extreme_value_causes_a_server_error(address, settings):
    settings.TIME_ZONE = "America/Los_Angeles"
    browser, row = log_in_for(address), make_row(address)
    url = detail_url(address.model, row.pk) if address.is_for_row else list_url(address.model)
    is_filtered = not address.is_for_row and address in BULK_ACTION_URLS
    form, page = open_form(browser, address, f"{url}?queue={row.queue_id}" if is_filtered else url, row)
    fields = page.context["form"].fields if page else {}
    # Django checks choices, and every form has the same reason.
    names = [name for name, field in fields.items() if not hasattr(field, "choices") and name != "reason"]
    tries = [{name: value} for name in names for value in EXTREMES] + [{"reason": "\x00"}, {"_shown": "x"}]
    for values in tries:
        with transaction.atomic():
            cleared = {"delay": ""} if "run_at" in values else {}
            assert form.submit(browser, **cleared, **values).status_code == 200, values
            transaction.set_rollback(True)
