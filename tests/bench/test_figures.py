"""The benchmarks' statistics and process measurements, and the isolation of the ORM handler's model."""

import os

import pytest
from django.apps import apps

from example_project.bench.handlers import make_orm_handler
from example_project.bench.report import BenchError, milliseconds, percentile
from example_project.bench.resource_usage import cpu_seconds, resident_mb


def test_a_percentile_is_a_sample():
    samples = [float(number) for number in range(100, 0, -1)]
    assert [percentile(samples, percent) for percent in (50, 99, 100)] == [50, 99, 100]
    assert percentile([7.0], 50) == percentile([7.0], 99) == 7
    assert milliseconds([0.0012345], 50) == pytest.approx(1.234, abs=0.001)


def test_percentile_of_no_samples_raises():
    with pytest.raises(BenchError):
        percentile([], 99)


def test_memory_and_processor_time_of_a_process():
    ours = resident_mb(os.getpid())
    before = cpu_seconds(os.getpid())
    assert ours is not None
    assert ours > 10
    assert before is not None
    ballast = bytearray(200_000_000)
    ballast[::4096] = b"x" * len(ballast[::4096])
    grown = resident_mb(os.getpid())
    assert grown is not None
    assert grown > ours + 150
    assert sum(range(20_000_000)) > 0
    after = cpu_seconds(os.getpid())
    assert after is not None
    assert after > before


def test_missing_process_has_no_measurements():
    assert resident_mb(2**30) is None
    assert cpu_seconds(2**30) is None


def test_the_model_of_the_orm_handler_belongs_to_no_app():
    make_orm_handler("default")
    assert "pgbroker_bench" not in apps.all_models
