"""Dead letters."""

from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.states import JobState
from django_pgbroker.models.archived_job import ArchivedJob
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.querysets import ArchivedJobQuerySet


class DeadLetterManager(BrokerManager.from_queryset(ArchivedJobQuerySet)):  # type: ignore[misc]
    """Filters on the dead state, so that every query only reads the partition for dead letters."""

    def get_queryset(self) -> ArchivedJobQuerySet:
        return super().get_queryset().filter(state=JobState.DEAD)  # type: ignore[no-any-return]


class DeadLetter(ArchivedJob):
    """An archived job that exhausted its attempts or raised an error that can't be retried."""

    objects = DeadLetterManager()  # type: ignore[misc]

    class Meta:
        proxy = True
        verbose_name = _("dead letter")
        verbose_name_plural = _("dead letters")
