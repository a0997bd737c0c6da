"""Without the integration, still give each job its own scope, or its breadcrumbs would be in later jobs' events."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any

import sentry_sdk

from django_pgbroker.contrib.sentry.spans import drop_spans_with_secrets
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.runtime.tracing import Sent, Tracer


class JobScopes(Tracer):
    @contextmanager
    def process(self, *_: Any, **__: Any) -> Iterator[list[AttemptResult]]:
        with sentry_sdk.isolation_scope(), ExitStack() as stack:
            drop_spans_with_secrets(stack)
            yield []

    def send[S: Sent](self, jobs: Sequence[NewJob], store: Callable[[Sequence[NewJob]], S]) -> S:
        return store(jobs)

    def create(self, job: NewJob) -> NewJob:
        return job

    def end_unfinished(self, *_: Any, **__: Any) -> None:
        return

    def flush(self) -> None:
        return


def find_job_scopes() -> JobScopes | None:
    client = sentry_sdk.get_client()
    return JobScopes() if client.transport and not client.get_integration("pgbroker") else None
