"""Helpers for testing jobs with unittest or pytest. They use the database in the `DATABASE` setting."""

from django_pgbroker.runtime.sent_messages import SentMessage, allow_deliveries, get_sent_messages
from django_pgbroker.testing.assertions import (
    EnqueuedJob,
    aassert_enqueued,
    aassert_not_enqueued,
    assert_enqueued,
    assert_not_enqueued,
)
from django_pgbroker.testing.cleanup import reset_broker
from django_pgbroker.testing.clock import FrozenClock, freeze_clock
from django_pgbroker.testing.context import FakeJobContext
from django_pgbroker.testing.runner import arun_jobs, run_jobs
from django_pgbroker.testing.worker import JobRun

__all__ = [
    "EnqueuedJob",
    "FakeJobContext",
    "FrozenClock",
    "JobRun",
    "SentMessage",
    "aassert_enqueued",
    "aassert_not_enqueued",
    "allow_deliveries",
    "arun_jobs",
    "assert_enqueued",
    "assert_not_enqueued",
    "freeze_clock",
    "get_sent_messages",
    "reset_broker",
    "run_jobs",
]
