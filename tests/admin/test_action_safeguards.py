"""Admin actions never affect unintended rows and never run without confirmation."""

import re
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from django.test import Client

from django_pgbroker import job
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, JobPayload
from django_pgbroker.registry import registry
from tests import factories
from tests.admin.pages import levels_of, list_url
from tests.admin.test_action_pages import act_on, action_url, messages_of
from tests.messages import mentions, numbers_in

pytestmark = pytest.mark.django_db

ENQUEUE = f"{list_url('job')}enqueue/"


@pytest.fixture
def sweeps() -> Iterator[None]:
    """Register a job type that has no required arguments."""

    @job("shop.sweep")
    def sweep(days: int = 30, dry: bool = True, note: str | None = None, words: tuple[str, ...] = ("a",)) -> None: ...

    yield
    registry.forget("shop.sweep")


@pytest.mark.usefixtures("sweeps")
def test_choosing_a_job_type_opens_an_unbound_form_and_enqueues_nothing(operator: Client):
    factories.QueueFactory(name="default")
    first = operator.post(ENQUEUE).content.decode()
    assert 'name="job_type"' in first
    assert 'name="confirmed"' not in first

    page = operator.post(ENQUEUE, {"job_type": "shop.sweep"})

    form = page.context["form"]
    assert not form.is_bound
    assert 'name="confirmed"' in page.content.decode()
    shown = {name.partition(".")[2]: form[name].value() for name in form.fields if name.startswith("argument.")}
    assert shown == {"days": "30", "dry": "true", "note": None, "words": '[\n  "a"\n]'}
    assert not Job.objects.exists()
    sent = {name: form[name].value() or "" for name in form.fields} | {"job_type": "shop.sweep", "confirmed": "1"}
    done = operator.post(ENQUEUE, sent)
    assert done.status_code == 302, done.context["form"].errors
    assert JobPayload.objects.get().arguments == {
        "days": 30,
        "dry": True,
        "words": ["a"],
        "pgbroker.types": {"words": ["tuple"]},
    }


def test_bulk_action_ignores_rows_of_another_list(staff_with: Callable[..., Client]):
    live = factories.JobFactory(scheduled=True)
    dead = factories.ArchivedJobFactory(dead=True)
    browser = staff_with("view_deadletter", "retry_job")

    alone = act_on(browser, "deadletter", [live], "retry", confirmed="1")
    both = act_on(browser, "deadletter", [live, dead], "retry", confirmed="1")

    [gone] = messages_of(alone)
    assert (levels_of(alone), numbers_in(gone)) == (["warning"], [1])
    assert gone.startswith(messages_of(both)[0])
    assert Job.objects.get(pk=live.pk).state == JobState.SCHEDULED
    assert [entry.target["jobs"] for entry in AuditEntry.objects.all()] == [[dead.pk]]


def test_huge_id_does_not_cause_a_server_error(operator: Client):
    page = operator.get(f"{list_url('job')}{'9' * 4_500}/change/", follow=True)
    assert page.status_code == 200
    factories.JobFactory()
    assert operator.get(f"{list_url('job')}{'9' * 30}/change/", follow=True).status_code == 200


@pytest.mark.parametrize(
    ("query", "words"),
    [
        ("", "filter"),
        ("?queue=", "filter"),
        ("?q=27", "match"),
        ("?state=2&foo=1", "foo"),
        ("?queue=x", "queue"),
        ("?queue=999", "999"),
    ],
)
def test_action_on_all_matches_requires_a_valid_filter(operator: Client, query: str, words: str):
    factories.JobFactory()
    for sent in ({}, {"confirmed": "1", "reason": "x"}):
        page = operator.post(f"{list_url('job')}cancel/{query}", sent, follow=True)
        assert page.redirect_chain
        assert words in messages_of(page)[0]
        assert levels_of(page) in (["error"], ["warning"])
    assert Job.objects.exists()
    assert not ArchivedJob.objects.exists()


def test_confirmation_is_skipped_when_nothing_matches(operator: Client):
    queue = factories.QueueFactory(name="mail")
    page = operator.post(f"{list_url('job')}cancel/?queue={queue.pk}", follow=True)
    assert levels_of(page) == ["warning"]
    assert page.redirect_chain == [(f"{list_url('job')}?queue={queue.pk}", 302)]


def test_confirm_button_names_the_action_and_its_target(operator: Client):
    jobs = factories.JobFactory.create_batch(2, queue=factories.QueueFactory(name="mail"))

    def answer(page: Any) -> str:
        return str(page.context["answer"])

    assert mentions(answer(act_on(operator, "job", jobs, "cancel")).lower(), "cancel", 2)
    assert mentions(answer(operator.post(action_url("job", jobs[0], "cancel"))).lower(), "cancel", jobs[0].pk)
    assert mentions(answer(operator.post(action_url("queue", jobs[0].queue, "purge"))).lower(), "purge", 2)
    long = factories.QueueFactory(name="q" * 100)
    assert long.name not in answer(operator.post(action_url("queue", long, "pause")))


def test_purge_confirmation_counts_the_pending_jobs(operator: Client):
    queue = factories.QueueFactory(name="mail", pending_count=1_234)
    factories.JobFactory.create_batch(3, queue=queue)
    factories.JobFactory(queue=queue, scheduled=True)
    assert numbers_in(operator.post(action_url("queue", queue, "purge")).context["title"]) == [3]


def test_past_time_is_a_field_error(operator: Client):
    waiting = factories.JobFactory()
    page = operator.post(action_url("job", waiting, "postpone"), {"confirmed": "1", "run_at": "2020-01-01T00:00"})
    assert list(page.context["form"].errors) == ["run_at"]
    assert not page.context["form"].has_error("run_at", "invalid")


def test_retry_of_all_matches_counts_only_attempted_jobs(operator: Client):
    mail = factories.QueueFactory(name="mail")
    factories.JobFactory(queue=mail, scheduled=True)
    factories.JobFactory(queue=mail, scheduled=True, attempt=1)
    asked = operator.post(f"{list_url('job')}retry/?queue={mail.pk}")
    assert numbers_in(asked.context["title"]) == [1]


def test_drain_and_stop_buttons_have_warning_styles_and_are_set_apart(operator: Client):
    worker = factories.WorkerFactory()
    page = operator.get(f"{list_url('worker')}{worker.pk}/change/").content.decode()
    tones = dict(re.findall(r'action="[^"]*/(drain|stop)/.*?class="pgb-button pgb-(\w+)"', page, re.S))
    assert tones == {"drain": "caution", "stop": "danger"}
    assert page.count('<li class="pgb-apart">') == 2
