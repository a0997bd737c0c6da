"""A child that is enqueued just as its parent finishes doesn't stay blocked."""

from concurrent.futures import ThreadPoolExecutor
from threading import Barrier

from django.db import connection

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job, JobDependency
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.workflows.dependents import send_release_dependents
from tests.store.jobs import completed

ROUNDS = 300


def test_children_enqueued_while_their_parents_finish_are_released(declare, gateway, job_rows):
    noop = declare("tests.noop", queue="children")(lambda: None)
    job_rows.fill(ROUNDS)
    claims = job_rows.claim(gateway, ROUNDS)
    assert len(claims) == ROUNDS
    together = Barrier(2)

    def produce():
        try:
            for claim in claims:
                together.wait(60)
                noop.using(depends_on=claim.id).enqueue()
        finally:
            connection.close()

    with ThreadPoolExecutor(1) as pool:
        producing = pool.submit(produce)
        for claim in claims:
            together.wait(60)
            report = None
            while report is None or claim.id in report.busy:
                with gateway.transaction():
                    report = acknowledge_jobs(gateway, [completed(claim)])
                    send_release_dependents(gateway, [claim.id]).fetchall()
        producing.result(60)

    assert set(Job.objects.values_list("state", "unmet")) == {(JobState.PENDING, 0)}
    assert JobDependency.objects.filter(satisfied=True).count() == Job.objects.count() == ROUNDS
