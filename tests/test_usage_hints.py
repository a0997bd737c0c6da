"""Common API mistakes, such as habits from other job queues, raise errors that suggest the correct call."""

from datetime import UTC, datetime

import pytest

from django_pgbroker import InvalidArguments, InvalidOption, Snooze, chain, enqueue
from django_pgbroker.operations.job_types import DeclaredJob

add = DeclaredJob("tests.add", lambda first, second: first + second)


@pytest.mark.parametrize(
    ("write", "kind", "hint"),
    [
        (lambda: chain(add.s(1, 2), add.s(3)), InvalidArguments, "ctx.results"),
        (lambda: chain(add.s(1, 2)).apply_async(), AttributeError, ".enqueue()"),
        (lambda: add.s(1, 2).delay(), AttributeError, ".enqueue()"),
        (lambda: Snooze(datetime(2026, 1, 1, tzinfo=UTC)), ValueError, "Snooze(until=...)"),
        (lambda: add.using(on_failure="hold"), InvalidOption, "Dependency(other, on_failure=...)"),
        (lambda: add.using().using(atomic=True), InvalidOption, "@job(atomic=...)"),
        (lambda: add.using(eta=1), InvalidOption, "Unknown option 'eta'. Did you mean 'run_at'?"),
        (lambda: add.using(countdown=1), InvalidOption, "'delay'"),
        (lambda: enqueue(add, eta=1), InvalidOption, "'run_at'"),
        (lambda: add.using(depends_on=add), InvalidOption, "<job type 'tests.add'>"),
    ],
)
def test_error_suggests_correct_usage(write, kind, hint):
    with pytest.raises(kind) as raised:
        write()

    assert hint in str(raised.value)
