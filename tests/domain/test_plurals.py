import pytest

from django_pgbroker.domain.formatting import counted


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ((0, "job"), "0 jobs"),
        ((1, "job"), "1 job"),
        ((1200, "job"), "1,200 jobs"),
        ((1, "retry is", "retries are"), "1 retry is"),
        ((2, "retry is", "retries are"), "2 retries are"),
    ],
)
def test_only_one_takes_the_singular(arguments, expected):
    assert counted(*arguments) == expected
