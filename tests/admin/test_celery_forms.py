"""A Celery task is enqueued, edited and cloned as a call, with a field for each argument."""

import json
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from celery import chain, chord
from celery.result import AsyncResult

import django_pgbroker as broker
from django_pgbroker.domain.actions import CLONE_JOB, EDIT_JOB
from django_pgbroker.domain.errors import InvalidPayload, InvalidSchedule
from django_pgbroker.models import ArchivedJob, Job, JobPayload, Schedule
from django_pgbroker.testing import run_jobs
from tests import factories
from tests.admin.pages import detail_url, list_url
from tests.admin.test_celery_search import search
from tests.admin.test_celery_tasks import Pages
from tests.celery_broker.conftest import app, echo
from tests.celery_broker.helpers import job_of
from tests.maintenance.connections import rows
from tests.management.commands import jobs
from tests.sensitive_arguments.test_celery_reprs import remove_mark

__all__ = ["app", "echo", "rows"]

SECRET = "hunter2"
AT = datetime(2030, 1, 2, tzinfo=UTC)


@pytest.fixture
def calls():
    return []


@pytest.fixture
def ship(app, calls):
    app.conf.accept_content = ["json", "pickle"]

    @app.task(name="shop.ship", bind=True, shared=False, autoretry_for=(OSError,))
    def ship(self, order_id: int, name=None, *more, gift: bool = False, password=None, **options):
        calls.append((order_id, name, *more, {"gift": gift, "password": password, **options}))
        return order_id

    return ship


def read_form(client, url, **data):
    response = client.post(url, data)
    assert SECRET not in response.text
    initial = {name: field.initial or "" for name, field in response.context["form"].fields.items()}
    return initial | dict(response.context.get("hidden", ()))


def submit(client, url, changes, **data):
    """Send the form as a browser does."""
    values = {name: text.replace("\n", "\r\n") for name, text in read_form(client, url, **data).items()}
    changed = {f"argument.{name}": text for name, text in changes.items()}
    assert changed.keys() <= values.keys()
    return client.post(url, values | changed | {"confirmed": "1"})


def url_of(pk, action, model="job"):
    return f"{list_url(model)}{pk}/{action}/"


def task_ids():
    return [each.arguments["task_id"] for each in JobPayload.objects.order_by("pk")]


def test_the_form_has_a_field_for_each_argument(operator, ship):
    form = read_form(operator, url_of(job_of(ship.delay(7, "Zoë", [1], total=Decimal("9.90"))).id, "edit"))

    assert {name.removeprefix("argument."): text for name, text in form.items() if "." in name} == {
        "order_id": "7", "name": "Zoë", "args[2]": "[\n  1\n]", "total": "9.90", "gift": "", "password": "",
        "other-arguments": "",
    }  # fmt: skip


@pytest.mark.parametrize("is_marked", [True, False])
@pytest.mark.parametrize("action", ["edit", "clone"])
def test_every_page_shows_the_new_arguments(operator, ship, calls, rows, action, is_marked):  # noqa: PLR0917
    pk = job_of(ship.delay(7, "Ada", total=Decimal("9.90"), drop=1)).id
    if not is_marked:
        remove_mark(rows)
    changes = {"order_id": "4711", "name": "Zoë", "total": "1.50", "drop": "", "other-arguments": '{"more": 1}'}
    assert submit(operator, url_of(pk, action), changes | {"gift": "true"}).status_code == 302
    pk = Job.objects.latest("pk").pk
    pages = Pages(operator, pk)

    assert pages.call == """ship(4711, "Zoë", total=Decimal('1.50'), gift=True, more=1)"""
    assert pages.preview.startswith('ship(4711, "Zoë", total=Decimal(')
    assert search("order_id=4711 zoë") == {pk}
    run_jobs()
    assert (4711, "Zoë", {"gift": True, "password": None, "total": Decimal("1.50"), "more": 1}) in calls


def test_an_edit_keeps_the_other_values_and_the_canvas(operator, ship, calls):
    values = {"at": AT, "data": b"\xff", "text": "a\r\nb\0", "empty": "", "odd key": {"at": AT}, "lone": "\ud800"}
    values |= {"big": "x" * 300_000, "top": float("inf")}
    result = chain(ship.s(7, **values), ship.s()).delay()
    assert submit(operator, url_of(Job.objects.get().pk, "edit"), {"order_id": "8"}).status_code == 302
    run_jobs()

    assert calls[0] == (8, None, {"gift": False, "password": None, **values})
    assert result.result == 8


@pytest.mark.parametrize("name", ["at", "password"])
@pytest.mark.parametrize(
    ("old", "offset", "zone"), [(AT.replace(tzinfo=None), "", None), (AT.replace(tzinfo=None), "Z", UTC), (AT, "", UTC)]
)
def test_a_naive_time_stays_naive(operator, ship, calls, settings, name, old, offset, zone):  # noqa: PLR0917
    settings.TIME_ZONE = "UTC"
    url = url_of(job_of(ship.delay(7, **{name: old})).id, "edit")
    assert submit(operator, url, {name: f"2031-02-03 04:05{offset}"}).status_code == 302
    run_jobs()

    assert calls[0][-1][name] == datetime(2031, 2, 3, 4, 5, tzinfo=zone)


@pytest.mark.parametrize("action", ["edit", "clone"])
@pytest.mark.parametrize("new", ["", f"{SECRET}!", "5678"])
def test_hidden_values_are_kept_and_stay_hidden(operator, ship, calls, action, new):
    kwargs = {"password": SECRET, "server": {"host": "a", "api_key": SECRET}}
    pk = job_of(ship.apply_async((7, SECRET), kwargs, argsrepr="(7, '***')")).id
    changes = {"order_id": "8", "name": new, "server": '{"host": "b", "api_key": "[redacted]"}'}
    assert submit(operator, url_of(pk, action), changes).status_code == 302

    pages = Pages(operator, Job.objects.latest("pk").pk)
    assert (SECRET in pages.markup, search(SECRET), pages.call[:7]) == (False, set(), "ship(8,")
    run_jobs()
    server = {"host": "b", "api_key": SECRET}
    assert (8, new or SECRET, {"gift": False, "password": SECRET, "server": server}) in calls


@pytest.mark.parametrize("action", ["edit", "clone"])
@pytest.mark.parametrize(
    "send",
    [
        lambda ship: ship.apply_async(("alice", "7391"), argsrepr="('alice', '<pin>')"),
        lambda ship: ship.apply_async((), {"order_id": "alice", "name": "7391"}, kwargsrepr="{'order_id': 'alice'}"),
        lambda ship: ship.apply_async(("alice", "a", "b"), link=ship.si("7391").set(argsrepr="('<pin>',)")),
    ],
)
def test_only_a_user_who_may_reveal_can_test_a_guess(staff_with, ship, action, send):
    client = staff_with("view_job", EDIT_JOB.permission, CLONE_JOB.permission)
    url = url_of(job_of(send(ship)).id, action)
    before = JobPayload.objects.get().arguments
    guesses = [{"order_id": "7390 7391"}, {"order_id": "7392 7393"}, {"name": "7391"}, {"name": "7392"}]
    errors = {str(submit(client, url, each).context["form"].non_field_errors()) for each in guesses}

    assert ["permission" in each for each in errors] == [True]
    assert JobPayload.objects.get().arguments == before
    assert submit(client, url, {}).status_code == 302


@pytest.mark.parametrize("options", [{"kwargs": {"password": SECRET}}, {"argsrepr": "(7,)"}])
def test_other_tasks_are_edited_without_permission_to_reveal(staff_with, ship, options):
    url = url_of(job_of(ship.apply_async([7], **options)).id, "edit")

    assert submit(staff_with("view_job", EDIT_JOB.permission), url, {"order_id": "8"}).status_code == 302


@pytest.mark.parametrize("options", [{}, {"serializer": "pickle"}, {"compression": "zlib"}])
@pytest.mark.parametrize("way", ["admin", "command", "function"])
def test_a_clone_is_a_task_of_its_own(operator, ship, echo, calls, way, options):  # noqa: PLR0917
    header = [ship.s(1).set(**options), ship.s(2).set(**options)]
    result = chord(header, echo.s()).delay()
    first, second = Job.objects.order_by("pk").values_list("pk", flat=True)
    broker.postpone_jobs([second], delay=3600, actor="ops")
    run_jobs()
    if way == "admin":
        assert submit(operator, url_of(first, "clone", "archivedjob"), {}).status_code == 302
    elif way == "command":
        assert jobs("clone", str(first)).status == 0
    else:
        broker.clone_job(first, actor="ops")
    clone = AsyncResult(task_ids()[-1])
    assert job_of(clone).id == Job.objects.latest("pk").pk
    assert job_of(result.parent.results[0]).id == first
    run_jobs()

    assert (clone.result, result.state, len(calls)) == (1, "PENDING", 2)
    assert list(Job.objects.values_list("pk", flat=True)) == [second]


@pytest.mark.parametrize("serializer", ["json", "pickle"])
def test_a_clone_overwrites_no_result(app, ship, echo, serializer):
    app.conf.task_serializer = serializer
    callback = echo.s()
    linked = callback.freeze()
    result = chain(ship.s(1).set(link=callback, expires=600), echo.s()).delay()
    pk = Job.objects.get().pk
    run_jobs()
    for each in (result, result.parent, linked):
        app.backend.forget(each.id)
        app.backend.store_result(each.id, "original", "STARTED")
    broker.clone_job(pk, actor="ops")
    assert "expir" not in JobPayload.objects.get().arguments["envelope"]
    run_jobs()

    assert [app.backend.get_task_meta(each.id, cache=False)["result"] for each in (result, result.parent, linked)] == [
        "original"
    ] * 3
    assert ArchivedJob.objects.count() == 5  # The clone calls its callback, but not the rest of the chain.


def test_a_part_of_a_canvas_cannot_be_cloned(app, echo):
    sent = app.tasks["celery.chord_unlock"].delay("group", echo.s())

    with pytest.raises(InvalidPayload, match="chord_unlock"):
        broker.clone_job(job_of(sent).id, actor="ops")


def test_a_pickled_task_cannot_be_edited(operator, ship):
    pk = job_of(ship.apply_async([7], serializer="pickle")).id

    assert "Nothing was changed" in operator.post(url_of(pk, "edit"), follow=True).text


def test_a_task_is_enqueued_as_a_call(operator, app, ship, calls):
    app.conf.task_routes = {"shop.ship": {"queue": "orders"}}
    url = f"{list_url('job')}enqueue/"
    assert submit(operator, url, {"order_id": "7", "password": f'"{SECRET}"'}, job_type="shop.ship").status_code == 302
    job, result = Job.objects.get(), AsyncResult(*task_ids())

    assert (job.queue.name, job_of(result).id) == ("orders", job.pk)
    assert Pages(operator, job.pk).call == 'ship(order_id=7, password="[redacted]")'
    run_jobs()
    assert (result.result, calls) == (7, [(7, None, {"gift": False, "password": SECRET})])


def test_celerys_own_tasks_are_only_in_a_menu_if_they_have_jobs(operator, app, ship):
    for name in app.tasks:
        factories.JobTypeFactory(name=name)
    factories.JobFactory(job_type__name="celery.chord_unlock")
    factories.ArchivedJobFactory(job_type__name="celery.map")
    [menu] = [each for each in operator.get(list_url("job")).context["cl"].filter_specs if each.title == "job type"]
    choices = operator.post(f"{list_url('job')}enqueue/").context["form"].fields["job_type"].choices

    names = [name.replace("<wbr>", "") for _, name in menu.lookup_choices]
    assert [name for name in names if name.startswith("celery.")] == ["celery.chord_unlock", "celery.map"]
    assert "shop.ship" in names
    assert [name for name, _ in choices if name.startswith("celery.")] == []


def test_a_task_cannot_be_scheduled(operator, ship, rows):
    broker.job("shop.pack")(lambda: None)
    broker.create_schedule("old", {"job": "shop.pack", "every": 60}, actor="ops")
    for name in ("shop.pack", "shop.ship"):
        factories.JobTypeFactory(name=name)
    plan = {"job": "shop.ship", "arguments": {"task_id": "a", "body": "b", "envelope": "c"}}
    for change, name in ((broker.create_schedule, "new"), (broker.edit_schedule, "old")):
        for field, target in (("job", plan), ("run_group", {"run_group": {"jobs": {"a": plan}}})):
            with pytest.raises(InvalidSchedule, match="celery beat") as caught:
                change(name, target | {"every": 60}, actor="ops")
            assert caught.value.field == field
    [menu] = [
        each for each in operator.get(list_url("schedule")).context["cl"].filter_specs if each.title == "job type"
    ]
    choices = dict(operator.post(f"{list_url('schedule')}create/").context["form"].fields["job"].choices)
    assert ("shop.pack" in choices, "shop.ship" in choices | dict(menu.lookup_choices)) == (True, False)

    rows.run("update pgbroker.schedule set definition = definition || %s::jsonb", json.dumps(plan))
    pk = Schedule.objects.get().pk
    for page in (operator.get(detail_url("schedule", pk)), operator.post(url_of(pk, "edit", "schedule"))):
        assert "shop.ship" in page.text.replace("<wbr>", "")
