"""``pgbroker_bench`` validates its options before it creates a database."""

import pytest
from django.core.management import CommandError, call_command

from tests.messages import Mentions


def refuse(*arguments):
    with pytest.raises(CommandError) as refusal:
        call_command("pgbroker_bench", *arguments)
    return str(refusal.value)


@pytest.mark.parametrize(
    ("arguments", "values"),
    [
        ((), ["BENCHMARK"]),
        (("speed",), ["speed"]),
        (("drain", "--jobs", "99"), ["--jobs", 99]),
        (("drain", "--jobs", "many"), ["--jobs", "many"]),
        (("drain", "--runs", "0"), ["--runs", 0]),
        (("drain", "--processes", "51"), ["--processes", 51]),
        (("drain", "--handler", "slow"), ["--handler", "slow"]),
        (("drain", "--explain", "--processes", "2"), ["--explain"]),
        (("drain", "--explain", "--handler", "orm"), ["--explain"]),
        (("churn", "--seconds", "nan"), ["--seconds", "nan"]),
        (("churn", "--seconds", "10", "--old-snapshot-seconds", "6"), ["--seconds", "--old-snapshot-seconds"]),
        (("latency", "--runs", "3"), ["--runs"]),
        (("idle", "--jobs", "100"), ["--jobs"]),
        (("idle", "--database", "nowhere"), ["nowhere", "default"]),
    ],
)
def test_invalid_options_are_rejected(arguments, values):
    assert refuse(*arguments) == Mentions(*values)


@pytest.mark.parametrize("measurement", ["enqueue", "drain", "latency", "backlog", "churn", "idle"])
def test_help_of_each_measurement_shows_an_example(measurement, capsys):
    with pytest.raises(SystemExit):
        call_command("pgbroker_bench", measurement, "--help")
    assert f"manage.py pgbroker_bench {measurement} --" in " ".join(capsys.readouterr().out.split())
