"""All attempts of a task that keeps failing with one error are in one error group."""

import pytest
from celery import Task

from django_pgbroker.models import ArchivedJob, Execution
from django_pgbroker.testing import run_jobs


class Traced(Task):
    def __call__(self, *args, **kwargs):
        return super().__call__(*args, **kwargs)


def call_bank():
    try:
        raise TimeoutError("no reply")
    except TimeoutError as error:
        raise ConnectionError("The bank is down") from error


def call_other_bank():
    call_bank()


@pytest.mark.parametrize("base", [Task, Traced])
@pytest.mark.parametrize("autoretry_for", [(ConnectionError,), ()])
def test_retries_and_the_dead_letter_share_a_fingerprint(app, base, autoretry_for):
    options = {"base": base, "autoretry_for": autoretry_for, "max_retries": 2, "default_retry_delay": 0}

    @app.task(name="shop.charge", bind=True, shared=False, **options)
    def charge(self, is_other):
        try:
            call_other_bank() if is_other else call_bank()
        except ConnectionError as error:
            if autoretry_for:
                raise
            raise self.retry(exc=error)  # noqa: B904

    charge.delay(False)
    charge.delay(True)
    run_jobs(raise_errors=False)

    dead = set(ArchivedJob.objects.values_list("pk", "error_class", "fingerprint"))
    assert len({fingerprint for *_, fingerprint in dead}) == 2
    assert set(Execution.objects.values_list("job_id", "error_class", "fingerprint")) == dead
    assert Execution.objects.count() == 6
