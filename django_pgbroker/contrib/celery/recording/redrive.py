"""Send a task that has become a job, as by a redrive, to the broker of its queue."""

from dataclasses import replace

from kombu.exceptions import OperationalError

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery import brokers
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.publishing import publish
from django_pgbroker.contrib.celery.queues import find_job_queue, load_default_name
from django_pgbroker.domain.attempt_results import HandedOver
from django_pgbroker.domain.destinations import DIRECT
from django_pgbroker.domain.directives import Snooze

_SNOOZE_SECONDS = 10

#: In a recorder, Celery's name for each queue that it serves. An operator can move any task into those.
consumed_queues: set[str] = set()


def send_to_broker(message: TaskMessage, job_queue: str) -> str | None:
    """Return the job's result, or ``None`` if the task must run as a job."""
    if not get_settings().celery_record:
        return None
    load_default_name()
    queue = next((each for each in list(consumed_queues) if find_job_queue(each) == job_queue), message.queue)
    if (broker := brokers.find_broker(queue)) is None or find_job_queue(queue) != job_queue:
        return None
    message = message._replace(queue=queue, headers={**message.headers, "eta": None})
    try:
        if broker.kind == DIRECT:  # The job has the only copy, so RabbitMQ must confirm the message.
            brokers.send_directly(replace(broker, options={"confirm_publish": True}), brokers.add_origin(message))
        else:
            publish(message)
    except OperationalError as error:
        raise Snooze(_SNOOZE_SECONDS, f"could not send the task to {broker.product}") from error
    return HandedOver(f"Sent to {broker.product}")
