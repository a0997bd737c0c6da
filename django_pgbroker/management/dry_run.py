"""Preview an action by rolling it back."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from django.db import transaction

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.names import FORWARD_PREFIX
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.runtime.new_names import undoing_new_names


@contextmanager
def rolling_back(alias: str, job_ids: Sequence[int]) -> Iterator[None]:
    """Run the block in a transaction that is rolled back.

    An action on a forwarding job also changes the real job, so it needs a transaction in every database.
    """
    settings = get_settings()
    is_forwarded = settings.has_several_databases and any(
        model.objects.using(alias).filter(pk__in=job_ids, job_type__name__startswith=FORWARD_PREFIX).exists()
        for model in (Job, ArchivedJob)
    )
    aliases = {alias, *(settings.databases if is_forwarded else ())}
    with undoing_new_names(*aliases), ExitStack() as stack:
        for each in aliases:
            stack.enter_context(transaction.atomic(using=each))
            # This also discards the notifications.
            stack.callback(transaction.set_rollback, True, using=each)
        yield
