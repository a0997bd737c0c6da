"""A database's refusal to serve a job."""

from enum import StrEnum
from typing import NamedTuple

#: The number of a database's range of IDs, and a job type's ID in that database.
type JobTypeKey = tuple[int, int]

#: Stands for all job types, after a refusal of something that they share, such as Celery's result backend.
EVERY_JOB_TYPE: JobTypeKey = (-1, -1)


class Refused(StrEnum):
    """What a database has refused."""

    #: Any failure to connect, except the next one.
    LOGIN = "login"
    #: The server, a pooler or Django's pool is full.
    ANOTHER_CONNECTION = "connection"
    #: The server is read-only, or its disk is full.
    WRITE = "write"


class DatabaseRefusal(NamedTuple):
    """An error that waiting can cure.

    Args:
        alias: ``None`` if the connection wasn't one of ``DATABASES``, so that a worker can't test it.
        job_types: The job types that are known to need what was refused.
        has_lost_job: Whether a job that can't be repeated has failed. All such jobs then wait while the queue's own
            database refuses to connect, because a worker only learns from a failure that a job type needs a database.
        is_suspicion: Whether only a failure of another alias or process suggests it, and no test has failed yet.
        has_started: Whether the job's handler may have run.
        header: For a postponed job, the JSON to store as its ``REFUSAL_HEADER``.
    """

    alias: str | None
    refused: Refused
    problem: str
    job_types: frozenset[JobTypeKey] = frozenset()
    has_lost_job: bool = False
    is_suspicion: bool = False
    has_started: bool = True
    header: str | None = None

    @property
    def key(self) -> tuple[str | None, bool]:
        """Equal for the refusals that one test covers."""
        return self.alias, self.refused is Refused.WRITE

    def applies_to(self, job_type: JobTypeKey) -> bool:
        return job_type in self.job_types or EVERY_JOB_TYPE in self.job_types

    def covers(self, other: "DatabaseRefusal") -> bool:
        """Return whether this holds back every job that the other refusal does."""
        return self.key == other.key and self.job_types >= other.job_types and self.has_lost_job >= other.has_lost_job

    def including(self, *job_types: JobTypeKey) -> "DatabaseRefusal":
        return self._replace(job_types=self.job_types.union(job_types))

    def after(self, earlier: "DatabaseRefusal") -> "DatabaseRefusal":
        """Return this refusal with the job types of an earlier one in the same outage."""
        return self.including(*earlier.job_types)._replace(
            has_lost_job=self.has_lost_job or earlier.has_lost_job,
            is_suspicion=self.is_suspicion and earlier.is_suspicion,
        )


def suspect_login(alias: str) -> DatabaseRefusal:
    problem = f"The database {alias!r} hasn't answered a test yet."
    return DatabaseRefusal(alias, Refused.LOGIN, problem, is_suspicion=True)
