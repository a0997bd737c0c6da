"""Keyed jobs in operator actions, schedules and workflows."""

from datetime import timedelta

import pytest

from django_pgbroker import (
    ActionRefused,
    Debounce,
    DuplicateJob,
    InvalidOption,
    JobState,
    Unique,
    chain,
    chord,
    clone_job,
    create_schedule,
    edit_job,
    group,
    open_group,
    redrive_jobs,
    retry_jobs,
    run_schedule_now,
)
from django_pgbroker.domain.schedules.occurrence_states import OccurrenceState
from django_pgbroker.models import AuditEntry, Job
from django_pgbroker.operations.enqueue.manual import enqueue_manually
from tests.enqueue_options.jobs import arguments_of, move_to
from tests.messages import mentioning


@pytest.mark.parametrize("action", [redrive_jobs, retry_jobs])
def test_a_redrive_takes_a_free_key_and_skips_a_job_whose_key_is_held(make, gateway, action):
    sync = make(unique=True)
    for k in (1, 2, 2):
        move_to(gateway, sync.enqueue(k=k), "dead")
    holder = sync.enqueue(k=1)

    report = action([1, 2, 3], actor="ada")

    assert report.ids == (3,)
    assert [(each.job_id, int(each.reason.split()[-1])) for each in report.refusals] == [(1, holder.id), (2, 3)]
    assert (sync.enqueue(k=1), sync.enqueue(k=2).id) == (holder, 3)


def test_redrive_reacquires_key_last_held_by_finished_job(make, gateway):
    sync = make(unique=True)
    move_to(gateway, dead := sync.enqueue(), "dead")
    move_to(gateway, sync.enqueue(), "completed")

    redrive_jobs(dead.id, actor="ada")

    assert sync.enqueue() == dead


def test_debounced_job_can_be_redriven_while_duplicate_waits(make, gateway):
    index = make(debounce=Debounce(5))
    move_to(gateway, dead := index.enqueue(), "dead")
    waiting = index.enqueue()

    assert redrive_jobs(dead.id, actor="ada").changed == 1
    assert index.enqueue() == waiting


@pytest.mark.parametrize("options", [{"unique": Unique("{k}")}, {"debounce": Debounce(5, key="{k}")}])
def test_an_edited_dead_letter_takes_its_key_when_it_is_redriven(make, gateway, options):
    sync = make(**options)
    handle = sync.enqueue(k=1)

    assert edit_job(handle.id, {"k": 1, "v": "edited"}, actor="ada").changed == 1
    move_to(gateway, handle, "dead")
    assert edit_job(handle.id, {"k": 2}, actor="ada").changed == 1
    redrive_jobs(handle.id, actor="ada")

    assert sync.enqueue(k=1) != handle
    assert sync.enqueue(k=2).is_duplicate == ("unique" in options)


def test_a_clone_needs_a_free_key(make):
    sync = make(unique=Unique("{k}", on_conflict="replace"))
    first = sync.enqueue(k=1)

    with pytest.raises(ActionRefused, match=mentioning(first.id)):
        clone_job(first.id, arguments={"k": 1, "v": "changed"}, actor="ada")

    assert arguments_of(first) == {"k": 1}
    assert clone_job(first.id, arguments={"k": 2}, actor="ada") == sync.enqueue(k=2)


def test_a_clone_joins_the_sequence_of_its_arguments_and_an_edit_cannot(make):
    apply = make(sequence_key="{k}")
    first, second = apply.enqueue(k=1), apply.enqueue(k=2)

    clone = clone_job(first.id, arguments={"k": 2}, actor="ada")

    sequences = dict(Job.objects.values_list("id", "sequence_id"))
    assert sequences[clone.id] == sequences[second.id] != sequences[first.id]
    assert edit_job(first.id, {"k": 2}, actor="ada").refused == 1


def test_a_manual_enqueue_returns_the_existing_job_and_audits_that(make):
    first = make(unique=True).enqueue()

    assert enqueue_manually("tests.sync", {}, actor="ada") == first
    assert AuditEntry.objects.get().after["is_duplicate"]


@pytest.mark.parametrize("overlap", ["allow", "queue_behind"])
@pytest.mark.parametrize("options", [{"unique": Unique(on_conflict="raise")}, {"debounce": Debounce(5)}])
def test_a_duplicate_occurrence_is_skipped(make, schedules, signalled, overlap, options):
    make(**options)
    now = schedules.now
    schedules.set_clock(now)
    schedule = schedules.add(job="tests.sync", every=1, overlap=overlap)

    def tick(seconds):
        schedules.set_clock(now + timedelta(seconds=seconds))
        return schedules.tick().made

    assert (tick(1), tick(2)) == (1, 0)

    [job] = Job.objects.all()
    runs = [(run.state, run.job_id) for run in schedules.runs(schedule)]
    assert runs == [(OccurrenceState.MADE, job.id), (OccurrenceState.SKIPPED, None)]
    assert schedules.state(schedule, "made_count", "skipped_count", "conflict_count", "failures") == (1, 1, 0, 0)
    assert signalled == [job.id]
    with pytest.raises(DuplicateJob):
        run_schedule_now(schedule, actor="ada")


def test_a_job_that_could_be_a_duplicate_is_refused_in_a_workflow(make):
    plain, sync = make("tests.plain"), make(unique=True)
    for step in (sync.s(), plain.using(idempotency_key=1).s()):
        for build in (chain, group, lambda body: chord([], body), lambda callback: group(on_ended=callback)):
            with pytest.raises(InvalidOption):
                build(step)
    for options in ({"depends_on": plain.enqueue()}, {"group": open_group("g")}, {"key": "name"}):
        with pytest.raises(InvalidOption):
            sync.using(**options).enqueue()
    with pytest.raises(InvalidOption, match=mentioning("tests.sync")):
        create_schedule(
            "s", {"every": 60, "tz": "UTC", "run_group": {"jobs": {"a": {"job": "tests.sync"}}}}, actor="ada"
        )

    assert plain.using(depends_on=sync.enqueue()).enqueue().status() is JobState.BLOCKED
