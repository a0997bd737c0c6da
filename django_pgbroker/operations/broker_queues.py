"""Queues whose Celery tasks are on another broker, and only recorded here."""

from collections.abc import Callable
from typing import NamedTuple

from django.utils.translation import gettext as _

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain import actions
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.lazy import lazy_function

#: The actions that have no effect on the tasks in a broker.
_NEED_JOBS = (
    actions.PAUSE_QUEUE, actions.PURGE_QUEUE, actions.SET_QUEUE, actions.SET_LIMIT, actions.OPEN_BREAKER,
    actions.PAUSE_ON_WORKER,
)  # fmt: skip


class BrokerQueue(NamedTuple):
    """``is_shared`` says whether other job types use the queue too. Their jobs are in PostgreSQL."""

    name: str
    broker: str
    is_shared: bool

    @property
    def note(self) -> str:
        text = _(
            "The Celery tasks of queue “%(name)s” are on %(broker)s, so you can't pause, purge, limit or reorder them "
            "here. Use Celery's commands, such as “celery -b URL control cancel_consumer”."
        )
        return text % self._asdict()


_describe_queue: Callable[[str], BrokerQueue | None] = lazy_function(
    "django_pgbroker.contrib.celery.recording.queues.describe_queue"
)


def find_broker_queue(name: str) -> BrokerQueue | None:
    return _describe_queue(name) if get_settings().celery_record else None


def find_unaffected(action: Action, queue: str | None) -> BrokerQueue | None:
    """Return the queue if it has tasks that the action can't affect."""
    return find_broker_queue(queue) if queue and action in _NEED_JOBS else None


def check_applies(action: Action, queue: str | None) -> None:
    """Raise ``ActionRefused`` if an action would have no effect on a queue. Warn if it only affects some of it."""
    if found := find_unaffected(action, queue):
        if not found.is_shared:
            raise ActionRefused(found.note)
        telemetry.warning("celery.tasks_not_affected", found.note, queue=queue)
