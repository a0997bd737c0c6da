"""Size, count and depth are checked before the work is done, and no error repeats a huge input."""

import io
import itertools
import json
from functools import reduce

import pytest
from hypothesis import given
from hypothesis import strategies as st

import django_pgbroker as broker
from django_pgbroker import InvalidOption, InvalidSchedule, JobFilter, PgbrokerError, chain, chord, group
from django_pgbroker.domain import redaction
from django_pgbroker.domain.errors import show_value
from django_pgbroker.domain.personal_data.match import Match
from django_pgbroker.domain.redaction import REDACTED, Secrets
from django_pgbroker.domain.validation import MAX_KEY_LENGTH
from django_pgbroker.domain.workflows.dependencies import MAX_EDGES
from django_pgbroker.models import Execution, Job, JobPayload
from django_pgbroker.operations.enqueue.input_limit import find_input_limit
from django_pgbroker.operations.workflows.canvas import MAX_NESTING
from django_pgbroker.testing import run_jobs
from operations.jobs import add
from tests.domain.test_bounded_values import bounded
from tests.management.commands import run
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = pytest.mark.usefixtures("broker_database")

CARD = "4242424242424242"


def nest(wrap, levels):
    return reduce(lambda step, _: wrap(step), range(levels), add.s(1))


#: Each call receives a huge string.
TEXTS = {
    "idempotency_key": lambda text: add.using(idempotency_key=text).enqueue(1),
    "job type": broker.enqueue,
    "priority": lambda text: add.using(priority=text).enqueue(1),
    "state": lambda text: JobFilter(states=[text]),
    "limit name": lambda text: broker.set_limit(text, concurrency=1, actor="test"),
    "group's tenant": lambda text: broker.seal_group("nightly", tenant=text, actor="test"),
    "error's database": lambda text: broker.find_error(1, using=text),
    "match": Match,
}

#: Each call receives a million IDs.
LISTS = {
    "depends_on": lambda ids: add.using(depends_on=ids).enqueue(1),
    "depends_on in a chain": lambda ids: (add.s(1) | add.using(depends_on=ids).s(1)).enqueue(),
    "selection": lambda ids: broker.cancel_jobs(ids, actor="test"),
    "tags": lambda ids: add.using(tags=ids).enqueue(1),
}

SHAPES = {
    "2,000 nested groups": lambda: nest(group, 2_000).enqueue(),
    "2,000 nested chains": lambda: nest(lambda step: chain(chain(step), on_failure="hold"), 1_000).enqueue(),
    "600 nested chords": lambda: nest(lambda step: chord([step], add.s(1)), 600).enqueue(),
    "40 levels of group(s, s)": lambda: nest(lambda step: group(step, step), 40).enqueue(),
    "40 levels of chain(s, s)": lambda: nest(lambda step: chain(step, step), 40).enqueue(),
    "an endless group": lambda: group(itertools.repeat(add.s(1))),
    "an endless chain": lambda: chain(itertools.repeat(add.s(1))),
    "an integer key of a million bits": lambda: add.using(idempotency_key=1 << 1_000_000).enqueue(1),
}


def assert_refused(call, *values, memory):
    add.enqueue(1)  # Imports don't count.
    with bounded(calls=100_000, memory=memory), pytest.raises(PgbrokerError) as raised:
        call(*values)
    assert len(repr(raised.value)) < 1_000
    assert Job.objects.count() == 1


@pytest.mark.parametrize("name", TEXTS)
def test_a_huge_text_is_refused_without_being_copied(name):
    assert_refused(TEXTS[name], "a=" + "x" * 20_000_000, memory=10_000_000)


@pytest.mark.parametrize("name", LISTS)
@pytest.mark.parametrize("make", [lambda: [*range(1, 1_000_001)], lambda: [1] * 1_000_000], ids=["distinct", "equal"])
def test_a_long_list_is_refused_without_reading_each_item(name, make):
    assert_refused(LISTS[name], make(), memory=30_000_000)


@pytest.mark.parametrize("name", SHAPES)
def test_an_oversized_shape_is_refused_without_expanding_it(name):
    assert_refused(SHAPES[name], memory=30_000_000)


def test_reading_dependencies_stops_at_the_limit():
    with pytest.raises(InvalidOption, match=f"{MAX_EDGES:,}"):
        add.using(depends_on=[*range(1, MAX_EDGES + 2), "\0"]).enqueue(1)


def test_input_up_to_the_limits_is_accepted():
    parent = add.using(idempotency_key="k" * MAX_KEY_LENGTH).enqueue(1)
    add.using(depends_on=[parent] * (2 * MAX_EDGES)).enqueue(1)
    nest(group, MAX_NESTING).enqueue()
    nest(lambda step: chain(step, add.s(1)), MAX_NESTING).enqueue()
    reduce(lambda flow, step: flow | step, [add.s(1)] * (MAX_NESTING + 2))

    assert Job.objects.count() == 4 + MAX_NESTING


def test_a_long_sequence_key_is_named_in_the_error(declare):
    with pytest.raises(broker.InvalidPayload) as raised:
        declare("tests.step", sequence_key="{key}")(lambda key: None).enqueue("k" * 100_000)
    assert raised.value.path == "sequence_key"


def test_a_schedule_has_the_size_limit_of_a_job(declare):
    name = declare("tests.take")(lambda text: None).name
    plan = {"job": name, "arguments": {"text": "x" * 2_000_000}}
    broker.create_schedule("large", plan | {"every": 60}, actor="test")
    broker.run_schedule_now("large", actor="test")
    assert JobPayload.objects.get().arguments == plan["arguments"]

    with pytest.raises(InvalidSchedule, match="16,777,216"):
        broker.create_schedule("huge", {"job": name, "arguments": {"text": "x" * 2**24}, "every": 60}, actor="test")
    jobs = dict.fromkeys(map(str, range(200)), plan)
    with pytest.raises(InvalidSchedule, match="16,777,216"):
        broker.create_schedule("huge", {"run_group": {"jobs": jobs}, "every": 60}, actor="test")


@pytest.mark.parametrize("change", [broker.edit_job, broker.clone_job])
def test_an_edit_and_a_clone_have_the_size_limit_of_an_enqueue(declare, change):
    job_id = declare("tests.take")(lambda text: None).enqueue("").id
    change(job_id, arguments={"text": "x" * 2_000_000}, actor="test")
    with pytest.raises(broker.PayloadTooLarge):
        change(job_id, arguments={"text": "x" * 2**24}, actor="test")

    assert max(len(each.arguments["text"]) for each in JobPayload.objects.all()) == 2_000_000


def test_a_command_reads_large_arguments_but_not_an_endless_stream(declare, monkeypatch):
    class Endless(io.RawIOBase):
        size = 0

        def readable(self):
            return True

        def readinto(self, buffer):
            self.size += len(buffer)
            assert self.size < 2 * find_input_limit()
            return len(buffer)

    command = ["pgbroker_jobs", "enqueue", declare("tests.take")(lambda text: None).name, "--arguments", "-"]
    monkeypatch.setattr("sys.stdin", io.StringIO(json.dumps({"text": "é" * 2_000_000})))
    assert run(*command).status == 0

    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BufferedReader(Endless())))
    assert f"{find_input_limit():,}" in run(*command).error


def test_a_huge_error_message_is_recorded_without_the_sensitive_value(declare, settings, caplog):
    settings.PGBROKER = {**settings.PGBROKER, "ENCRYPTION_KEYS": ["k" * 43 + "="]}
    message = f"Declined: {f'{CARD}, ' * 1_000_000}{CARD * 10}."

    @declare(sensitive=["card"], max_attempts=1)
    def pay(ctx, card):
        ctx.progress(1, 2, message)
        raise ValueError(message)

    pay.enqueue(CARD)
    with bounded(memory=len(message)):
        run_jobs(raise_errors=False)

    execution = Execution.objects.get()
    assert execution.error_message.startswith(f"Declined: {REDACTED}, ")
    assert "4242" not in execution.error_message + execution.traceback + caplog.text


@given(st.sampled_from(["abc", "abab", "aaa", "abcabcabcabcabcab"]), st.lists(st.integers(0, 3), max_size=30))
def test_no_part_of_a_secret_is_left_at_a_cut(secret, gaps):
    text = "".join("-" * gap + secret for gap in gaps)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(redaction, "KEPT_PER_END", 7)
        shown = Secrets(lambda: [secret]).redact(text)

    assert not set("abc") & set(shown.replace(REDACTED, "").replace("characters in all", ""))


def test_an_outline_does_not_cut_a_secret_in_bytes():
    assert "4242" not in show_value(b"-" * 70 + CARD.encode() * 100_000)
