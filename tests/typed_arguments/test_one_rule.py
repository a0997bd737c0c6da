"""An argument, a result, a step's result, a cursor and a signal's payload each arrive as they were sent."""

import json
from datetime import datetime
from decimal import Decimal
from random import Random

import pydantic
import pytest
from django.db import connection
from django.template import Context, Template
from django.utils.html import format_html

from django_pgbroker import (
    Concurrency,
    InvalidArguments,
    InvalidPayload,
    JobState,
    chain,
    clone_job,
    create_schedule,
    edit_job,
    enqueue,
    run_schedule_now,
    send_signal,
)
from django_pgbroker.domain.typed.serialization import encode
from django_pgbroker.models import ArchivedJob, JobPayload, JobStep, Signal
from django_pgbroker.testing import FakeJobContext, run_jobs
from tests.typed_arguments.random_values import BERLIN, Box, Form, Known, describe, make_value
from tests.typed_arguments.values import Status

pytestmark = [pytest.mark.oldest, pytest.mark.usefixtures("broker_database")]

ROW = {"surname": "Lovelace", "email": "ada@example.com", "id": 7}


def sql(query, *params):
    with connection.cursor() as cursor:
        cursor.execute(query, params)
        return cursor.fetchone()[0] if cursor.description else None


def signal(name):
    return {"kind": "signal", "name": name, "deadline": 3600}


def stored_arguments(handle):
    return json.loads(sql("select arguments::text from pgbroker.job_payload where job_id = %s", handle.id))


def test_random_values_keep_their_types_and_order_in_all_five_places(declare, run, settings):
    values = [make_value(Random(seed)) for seed in range(120)]
    has_signals = "INLINE" not in settings.PGBROKER
    seen = [{} for _ in values]

    @declare()
    def relay(ctx, index: int, value: Known) -> Known:
        if ctx.attempt == 1:
            ctx.run_step("work", lambda: values[index])
            ctx.save_cursor(values[index])
            raise ValueError("Once more")
        seen[index] |= {"argument": value, "step": ctx.run_step("work", pytest.fail), "cursor": ctx.cursor}
        seen[index] |= dict(ctx.signals)
        return values[index]

    @declare()
    def receive(ctx, index: int):
        seen[index]["dependency"] = ctx.results[0]

    handles = []
    for index, value in enumerate(values):
        wait = {"depends_on": signal(f"signal {index}")} if has_signals else {}
        handles.append(relay.using(**wait).enqueue(index, value) if has_signals else None)
        if has_signals:
            send_signal(f"signal {index}", value)
            receive.using(depends_on=handles[-1]).enqueue(index)
        else:
            chain(relay.s(index, value), receive.s(index)).enqueue()
    run()

    for index, (value, found) in enumerate(zip(values, seen, strict=True)):
        if has_signals:
            found["result"] = handles[index].result()
        assert len(found) == (6 if has_signals else 4)
        assert {place: describe(each) for place, each in found.items()} == dict.fromkeys(found, describe(value))


def test_a_fake_context_follows_the_same_rule(declare):
    for seed in range(400):
        value = make_value(Random(seed))
        ctx = FakeJobContext(steps={"work": value}, cursor=value)

        assert describe(ctx.run_step("work", pytest.fail)) == describe(ctx.cursor) == describe(value)


def test_a_random_value_fits_a_limit_of_exactly_its_size():
    for seed in range(300):
        size = len(encode(value := make_value(Random(seed)), "value").encode())

        assert encode(value, "value", size)
        with pytest.raises(InvalidPayload):
            encode(value, "value", size - 1)


def test_large_values_need_no_setting(declare, run):
    value, seen = {"ids": list(range(15_000)), "attachment": bytes(range(256)) * 4_000}, []

    @declare()
    async def first(ctx, value):
        async def work():
            seen.append("work")
            return value

        seen.append(await ctx.arun_step("work", work))
        await ctx.asave_cursor([await ctx.acursor(), value])
        if ctx.attempt == 1:
            raise ValueError("Once more")
        return await ctx.acursor()

    chain(first.s(value), declare("tests.second")(lambda ctx: seen.append(ctx.results[0])).s()).enqueue()
    run()

    assert seen == ["work", value, value, [[None, value], value]]


@pytest.mark.parametrize(
    "arguments",
    [{"surname": "a", "to": 1}, {"surname": [{"a": 1, "b": [2.5], "aa": {}}], "to": {"é": 1, "name": 2}}],
)
def test_plain_arguments_store_nothing_more_unless_an_order_needs_it(declare, arguments):
    handle = declare("tests.plain")(lambda surname, to: None).enqueue(**arguments)

    assert stored_arguments(handle) == arguments


def test_the_order_of_many_rows_is_stored_once(declare):
    rows = [{**ROW, "id": index} for index in range(1_000)]
    stored = stored_arguments(declare("tests.rows")(lambda rows: None).enqueue(rows))

    assert stored == {"rows": rows, "pgbroker.types": {"pgbroker.order": [None, {"rows": [[[2, 0, 1]]]}]}}


def test_keywords_keep_their_order(declare, run):
    seen = []
    declare("tests.open")(lambda to, **context: seen.extend(context)).enqueue(to="a", **ROW)
    run()

    assert seen == [*ROW]


def test_the_names_of_arguments_are_plain_strings(declare):
    declare("tests.open")(lambda **context: None)

    assert stored_arguments(enqueue("tests.open", {Status.PAID: 1})) == {"paid": 1}
    with pytest.raises(InvalidArguments):
        enqueue("tests.open", {7: 1})


def test_a_hook_gets_no_record_of_the_order(declare):
    seen = []
    fails = declare("tests.fails", max_attempts=1, on_dead=lambda event: seen.append(event.arguments))
    fails(lambda row: 1 / 0).enqueue(ROW)
    run_jobs(raise_errors=False)

    assert describe(seen) == describe([{"row": ROW}])


def test_models_and_sql_read_plain_json(declare):
    @declare(max_attempts=1)
    def export(ctx, row):
        ctx.run_step("rows", lambda: [{7: Decimal("1.10")}, row])
        raise ValueError

    export.enqueue(ROW)
    returns = declare("tests.returns")(lambda: [ROW]).enqueue()
    send_signal("paid", [ROW])

    assert describe(JobPayload.objects.get(arguments__row__id=7).arguments) == describe({"row": ROW})
    run_jobs(raise_errors=False)
    assert describe(ArchivedJob.objects.get(pk=returns.id).result) == describe([ROW])
    assert (JobStep.objects.get().result, Signal.objects.get().payload) == ([{"7": "1.10"}, ROW], [ROW])


def test_a_step_or_signal_of_an_earlier_release_is_plain_json_whatever_its_keys(declare):
    value = {"pgbroker.value": "1", "pgbroker.types": "decimal"}
    handle = declare("tests.old")(lambda ctx: [ctx.run_step("old", pytest.fail), ctx.signals["old"]])
    handle = handle.using(depends_on=signal("old")).enqueue()
    send_signal("old")
    sql("update pgbroker.signal set payload = %s", json.dumps(value))
    sql(
        "insert into pgbroker.job_step values (%s, 'old', 1, %s, now())",
        handle.id,
        json.dumps(value),
    )
    run_jobs()

    assert handle.result() == [value, value]


def test_order_survives_schedules_edits_clones_and_files(declare, settings, tmp_path):
    files = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "files": files}
    settings.PGBROKER = {"PAYLOAD_STORAGE": "files"}
    seen = []
    export = declare("tests.export")(lambda row, note="": seen.append([*row]))

    create_schedule("export", {"job": "tests.export", "every": 3600, "arguments": {"row": ROW}}, actor="ops")
    run_schedule_now("export", actor="ops")
    for note in ("", "x" * 70_000):
        handle = export.enqueue(ROW, note)
        clone_job(handle.id, actor="ops")
        edit_job(handle.id, {"row": ROW, "note": note + "!"}, actor="ops")
    run_jobs()

    assert seen == [[*ROW]] * 5
    assert [*tmp_path.rglob("*.json")]


def test_order_is_no_part_of_a_key(declare):
    once = declare("tests.once", unique=True)(lambda row: None)
    limited = declare("tests.limited", concurrency=Concurrency(1, key="{row}"))(lambda row: None)
    request = declare("tests.request")(lambda row: None).using(idempotency_key="a")
    rows = [{"total": "1.10", "id": 1}, {"id": 1, "total": "1.10"}]

    assert len({once.enqueue(row).id for row in rows}) == len({request.enqueue(row).id for row in rows}) == 1
    for row in rows:
        limited.enqueue(row)
    run_jobs()
    assert sql("select array_agg(key) from pgbroker.limit_key") == ['{"id": 1, "total": "1.1"}']


def test_the_new_types_give_one_key_to_equal_values_and_different_keys_to_others(declare):
    @declare(unique=True)
    def once(value: Known): ...

    equal = [
        ({8, 0}, {0, 8}),
        ({1: "a", "1": "b", (2,): "c"}, {(2,): "c", "1": "b", 1: "a"}),
        (Form(blob=b"\xff"), Form(blob=b"\xff")),
        (b"a", b"a"),
        *((each, each) for each in ([0, 8], {1: "a"}, {"1": "a"}, {1: "b", "1": "a", (2,): "c"}, "YQ==")),
        (Form(blob=b"\xfe"), Form(blob=b"\xfe")),
    ]
    ids = [{once.enqueue(value).id for value in pair} for pair in equal]

    assert [*map(len, ids)] == [1] * len(equal)
    assert len(set().union(*ids)) == len(equal)


def test_safe_html_is_escaped_once(declare, run):
    seen = []
    render = declare("tests.render")(lambda **values: seen.append(Template("{{ a }} {{ b }}").render(Context(values))))
    render.enqueue(a=format_html("<b>{}</b>", "&"), b="<b>")
    run()

    assert seen == ["<b>&amp;</b> &lt;b&gt;"]


class Page(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(extra="allow", frozen=True)

    url: pydantic.HttpUrl
    seen_at: datetime = pydantic.Field(alias="seenAt")
    forms: list[Form] = []


class Times(pydantic.RootModel[list[datetime]]):
    pass


class Hidden(pydantic.BaseModel):
    at: datetime
    note: str = pydantic.Field("", exclude=True)


def test_a_model_keeps_its_zones_beside_types_that_only_pydantic_knows(declare):
    at = datetime(2027, 1, 8, tzinfo=BERLIN)
    value = [Page(url="https://example.com", seenAt=at, forms=[Form(at=at)], more={7: at}), Times([at])]

    @declare()
    def echo(value: list[Page | Times | Hidden]):
        return value

    handle = echo.enqueue(value)
    run_jobs()

    assert describe(handle.result()) == describe(value)
    with pytest.raises(InvalidPayload):
        echo.enqueue([Hidden(at=at, note="private")])


def test_a_signal_that_could_not_be_restored_is_refused(declare):
    waiting = declare("tests.wait")(lambda: None).using(depends_on=signal("paid")).enqueue()

    for payload in (Box(1), object()):
        with pytest.raises(InvalidPayload):
            send_signal("paid", payload)

    assert waiting.status() is JobState.BLOCKED
