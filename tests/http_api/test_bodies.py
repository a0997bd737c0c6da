"""How request bodies are read: by middleware, in chunks, and by the same rules as commands and forms."""

import json
from dataclasses import dataclass
from decimal import Decimal
from io import BytesIO, StringIO
from typing import Literal, TypedDict

import pytest
from asgiref.sync import async_to_sync
from django.core.management import CommandError, call_command
from django.test import AsyncClient, Client

from django_pgbroker import ArgumentTypeWarning, InvalidArguments, clone_job, create_schedule, edit_job, edit_schedule
from django_pgbroker.models import Job, JobPayload, Schedule
from tests.admin.pages import list_url
from tests.http_api.api import call, configure, enqueue

pytestmark = pytest.mark.django_db

HEADERS = {"Authorization": "Bearer acme"}
BODY = b'{"arguments": {"left": 1}}'


def read_before(get_response):
    def middleware(request):
        body = request.body
        response = get_response(request)
        response.seen = body
        return response

    return middleware


def read_after(get_response):
    def middleware(request):
        response = get_response(request)
        response.seen = request.body
        return response

    return middleware


def parse_form(get_response):
    return lambda request: (request.POST, get_response(request))[1]


@pytest.mark.parametrize("middleware", ["read_before", "read_after"])
@pytest.mark.parametrize("is_asgi", [False, True])
def test_middleware_can_read_the_body(add, settings, middleware, is_asgi):
    settings.MIDDLEWARE = [f"{__name__}.{middleware}", *settings.MIDDLEWARE]

    def send(method, path, body, content_type="application/json"):
        async def send_async():
            return await AsyncClient().generic(method, f"/pgbroker/{path}", body, content_type, headers=HEADERS)

        if is_asgi:
            response = async_to_sync(send_async)()
        else:
            response = Client().generic(method, f"/pgbroker/{path}", body, content_type, headers=HEADERS)
        assert response.seen == body
        return response.status_code

    assert send("POST", "enqueue/tests.add", BODY) == 201
    assert send("POST", "enqueue/tests.add", b"{") == 400
    assert send("POST", "enqueue/tests.add", BODY, "multipart/form-data; boundary=x") == 415
    path = f"jobs/{Job.objects.get().pk}"
    assert [send("POST", f"{path}/{action}", b'{"reason": "x"}') for action in ("cancel", "retry")] == [200, 200]
    assert [send("GET", each, b"{}") for each in (path, f"{path}/result", "progress/x")] == [200, 409, 404]


def test_a_form_that_middleware_has_parsed_is_415(add, settings):
    settings.MIDDLEWARE = [f"{__name__}.parse_form"]

    assert Client().post("/pgbroker/enqueue/tests.add", {"a": 1}, headers=HEADERS).status_code == 415


@pytest.mark.parametrize(("action", "body", "status"), [("", BODY, 411), ("cancel", b"{}", 411), ("cancel", b"", 200)])
def test_a_chunked_body_that_wsgi_hides_is_not_ignored(add, action, body, status):
    path = f"jobs/{enqueue('add', {'left': 1}).json()['id']}/{action}" if action else "enqueue/tests.add"
    environ = {"wsgi.input": BytesIO(body), "wsgi.input_terminated": True, "HTTP_TRANSFER_ENCODING": "chunked"}

    assert Client().generic("POST", f"/pgbroker/{path}", headers=HEADERS, **environ).status_code == status


@pytest.mark.parametrize(
    ("body", "position"),
    [
        (b'{"arguments":\n {"left" 1}}', "line 2 column 10"),
        (b'{"arguments": {"left": 1,}}', "line 1 column 2"),
        (b'{"a": "NaN\\"",\n"b": NaN}', "line 2 column 6"),
        (b'{"b": -Infinity}', "line 1 column 7"),
        (b'{"a": "\xff"}', "Byte 7"),
    ],
)
def test_a_syntax_error_has_its_position(add, body, position):
    response = call("POST", "enqueue/tests.add", body)

    assert response.code == "invalid_json"
    assert position in response.json()["error"]["message"]


@dataclass
class Line:
    price: Decimal
    count: int = 1


class Point(TypedDict):
    x: int


@pytest.fixture
def taking(declare, settings):
    configure(settings, "take")

    def taking(annotation):
        def take(value, note: str = ""): ...

        take.__annotations__["value"] = annotation
        return declare("tests.take")(take)

    return taking


def run(*arguments):
    call_command(*map(str, arguments), stdout=StringIO())


@pytest.mark.parametrize(
    ("annotation", "valid", "invalid", "message"),
    [
        (int, 7, "7", "Expected int, got str"),
        (list[str], ["a"], [1, None], "value[0]: Expected str, got int"),
        (list[int] | None, [1], [1, True], "value[1]: Expected int, got bool"),
        (dict[str, int | None], {}, {"a b": "1"}, "value['a b']: Expected int, got str"),
        (Decimal, "1", "NaN", "NaN"),
        (Decimal, "1", None, "Expected Decimal, got None"),
        (list[Line], [], [{"price": "1", "count": "3"}], "value[0].count: Expected int, got str"),
        (list[Line], [], [{"price": "-Infinity"}], "value[0].price: Not a valid Decimal"),
        (Point, {"x": 1}, 5, "Expected Point, got int"),
        (list[Literal["a", "b"]], ["a"], ["c"], "value[0]: Expected 'a' or 'b'"),
    ],
)
def test_every_way_in_refuses_the_same_values(taking, *, annotation, valid, invalid, message):
    job_type = taking(annotation)
    job_id = enqueue("take", {"value": valid}).json()["id"]
    arguments = json.dumps({"value": invalid})

    errors = [enqueue("take", {"value": invalid}).json()["error"]["message"]]
    for command in (
        ("pgbroker_jobs", "enqueue", job_type.name),
        ("pgbroker_jobs", "edit", job_id),
        ("pgbroker_jobs", "clone", job_id),
        ("pgbroker_schedules", "create", "daily", "--job", job_type.name, "--every=1h"),
    ):
        with pytest.raises(CommandError) as raised:
            run(*command, f"--arguments={arguments}")
        errors.append(str(raised.value))

    assert [message in each for each in errors] == [True] * 5, errors
    assert (Job.objects.count(), Schedule.objects.filter(name="daily").count()) == (1, 0)


@pytest.mark.parametrize(
    ("annotation", "text", "message"),
    [(list[str], "[1, null]", "value[0]"), (Decimal, "NaN", "valid"), (list[str], '["a" 1]', "column 6")],
)
def test_the_enqueue_form_refuses_them_too(taking, admin_client, annotation, text, message):
    url, form = f"{list_url('job')}enqueue/", {"job_type": taking(annotation).name}
    schedule = {"name": "daily", "job": form["job_type"], "repeat": "cron", "cron": "0 0 * * *", "tz": "UTC"}
    refused = admin_client.post(f"{list_url('schedule')}create/", schedule | {"argument.value": text, "confirmed": "1"})
    assert message in refused.context["form"].errors["argument.value"][0]
    name = next(each for each in admin_client.post(url, form).context["form"].fields if each.endswith("value"))

    response = admin_client.post(url, form | {name: text, "confirmed": "1", "reason": "x"})

    assert message in response.context["form"].errors[name][0]


def test_only_commands_accept_the_stored_form(taking):
    stored = {"value": "Infinity", "pgbroker.types": {"value": "decimal"}}

    run("pgbroker_jobs", "enqueue", taking(Decimal).name, f"--arguments={json.dumps(stored)}")

    assert enqueue("take", stored).code == "invalid_arguments"
    assert JobPayload.objects.get().arguments == stored


def test_an_edit_keeps_a_value_that_code_enqueued(taking):
    job_type, arguments = taking(list[str]), {"value": [1, None], "note": "edited"}
    number = create_schedule("daily", {"job": job_type.name, "every": 60, "arguments": {"value": []}}, actor="ada")
    definition = Schedule.objects.get(pk=number).definition | {"arguments": {"value": [1, None]}}
    Schedule.objects.filter(pk=number).update(definition=definition)

    run("pgbroker_jobs", "edit", job_type.enqueue([1, None]).id, f"--arguments={json.dumps(arguments)}")
    edit_schedule(number, definition | {"arguments": arguments}, actor="ada")

    assert JobPayload.objects.get().arguments == Schedule.objects.get(pk=number).definition["arguments"] == arguments


@pytest.mark.parametrize("function", [create_schedule, edit_schedule, edit_job, clone_job])
def test_code_gets_a_warning_for_a_nested_value_that_enqueue_accepts(taking, function):
    job_type = taking(list[str])
    definition = {"job": job_type.name, "every": 60, "arguments": {"value": []}}
    is_job = function in (edit_job, clone_job)
    target = job_type.enqueue([]).id if is_job else create_schedule("old", definition, actor="ada")

    def store(value, **options):
        change = {"arguments": {"value": value}}
        if is_job:
            return function(target, **change, actor="ada", **options)
        return function("new" if function is create_schedule else target, definition | change, actor="ada", **options)

    with pytest.raises(InvalidArguments):
        store([1, None], source="command")
    with pytest.raises(InvalidArguments):
        store(7)
    with pytest.warns(ArgumentTypeWarning, match=r"value\[0\]"):
        store([1, None])

    stored = JobPayload.objects.last().arguments if is_job else Schedule.objects.latest("pk").definition["arguments"]
    assert stored == {"value": [1, None]}


def test_a_large_body_works_or_its_error_names_the_limit(declare, settings):
    declare("tests.any")(lambda **values: None)
    configure(settings, "any")

    def send(size):
        response = call("POST", "enqueue/tests.any", {"arguments": {"text": "x" * size}})
        return response.status_code, response.json().get("error", {}).get("message")

    assert send(2_000_000) == (201, None)
    status, message = send(3_000_000)
    assert (status, "DATA_UPLOAD_MAX_MEMORY_SIZE" in message) == (413, True)

    settings.DATA_UPLOAD_MAX_MEMORY_SIZE = None
    assert send(3_000_000) == (201, None)
    for size, limit in [(2**24, 2**24), (3 * 2**24, 3 * 2**24)]:
        status, message = send(size)
        assert (status, f"{limit:,}" in message) == (413, True)
