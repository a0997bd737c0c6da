"""Find the broker of a queue from the name that it has in the admin."""

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import find_app, list_all_apps
from django_pgbroker.contrib.celery.brokers import find_broker
from django_pgbroker.contrib.celery.job_types import TaskJobType
from django_pgbroker.contrib.celery.queues import find_job_queue, load_default_name
from django_pgbroker.domain.names import OUTBOX_QUEUE, is_built_in
from django_pgbroker.models import Worker
from django_pgbroker.operations.broker_queues import BrokerQueue, find_broker_queue
from django_pgbroker.registry import registry


def describe_queue(name: str) -> BrokerQueue | None:
    celery_name = name
    if app := find_app() or next(iter(list_all_apps()), None):
        load_default_name(app)
        known = (app.conf.task_default_queue, get_settings().default_queue, *get_settings().celery_brokers)
        celery_name = next((each for each in known if find_job_queue(each, app) == name), name)
    if name == OUTBOX_QUEUE or (broker := find_broker(celery_name)) is None:
        return None
    return BrokerQueue(name, broker.product, _has_other_jobs(name))


def is_recorder(worker: Worker) -> bool:
    """Return whether a worker runs no tasks, because it sends those of all its queues to a broker."""
    queues = worker.queues.keys() - {OUTBOX_QUEUE}
    return bool(queues) and not worker.is_celery and all(map(find_broker_queue, queues))


def _has_other_jobs(name: str) -> bool:
    settings = get_settings()
    others = [each for each in registry.all() if not (isinstance(each, TaskJobType) or is_built_in(each.name))]
    return name in {
        *(each.queue or settings.default_queue for each in others),
        *settings.routes.values(),
        *(each.queue for each in settings.tenants.values()),
    }
