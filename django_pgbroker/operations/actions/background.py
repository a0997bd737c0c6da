"""Enqueue the built-in jobs of ``django_pgbroker.jobs``, which perform slow actions."""

from collections.abc import Mapping
from typing import Any

from django.contrib.auth import get_user_model
from django.core.exceptions import ImproperlyConfigured

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.directives import Cancel
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.internal_headers import SCOPE_HEADER
from django_pgbroker.domain.names import OUTBOX_QUEUE
from django_pgbroker.domain.options import HIGHEST_PRIORITY, JobOptions
from django_pgbroker.operations.actors import Actor
from django_pgbroker.operations.enqueue.api import enqueue_jobs
from django_pgbroker.operations.enqueue.prepare import prepare_job
from django_pgbroker.registry import registry
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.queues import find_queue_status, find_served_queues
from django_pgbroker.tenancy import active_scope, choose_tenant, tenant


def run_in_background(
    name: str, arguments: Mapping[str, Any], action: Action, actor: Actor, gateway: CallerGateway
) -> ActionReport:
    """Enqueue an internal job ahead of its queue's backlog. The handler also receives the alias as ``using``."""
    job_type, queue = registry.get(name), _choose_queue(gateway, actor)
    options = JobOptions(queue=queue, priority=HIGHEST_PRIORITY, created_by=actor.name)
    scope = active_scope.get()
    headers = {SCOPE_HEADER: [list(scope.names), scope.is_all]} if get_settings().tenancy else {}
    bound = job_type.bind((), {**arguments, "using": gateway.alias})
    # A job for several tenants belongs to the default tenant, so that none of them can read about the others.
    with tenant(choose_tenant(None)):
        job_id = enqueue_jobs([prepare_job(job_type, bound, options, gateway.alias, own_headers=headers)])[0].id
        with gateway.all_or_nothing(read_committed=True):
            gateway.execute("move_to_front", {"id": job_id})
    return ActionReport(action.name, background_job_id=job_id, blocked_reason=_describe_blocked_reason(gateway, queue))


def _choose_queue(gateway: CallerGateway, actor: Actor) -> str:
    """Return the queue for a background job. The admin avoids a default queue that has no worker.

    Unlike code and commands, the admin cannot do the work in the foreground instead.
    """
    settings = get_settings()
    if settings.database_of(settings.bulk_queue or settings.default_queue, gateway.alias) != gateway.alias:
        return OUTBOX_QUEUE
    if settings.bulk_queue or actor.source != "ui":
        return settings.bulk_queue or settings.default_queue
    served = [name for name in find_served_queues(gateway) if settings.queues is None or name in settings.queues]
    return served[0] if served and settings.default_queue not in served else settings.default_queue


def _describe_blocked_reason(gateway: CallerGateway, queue: str) -> str:
    is_paused, is_served = find_queue_status(gateway, queue)
    if is_paused:
        return f"queue {queue!r} is paused"
    return "" if is_served else f"no running worker serves queue {queue!r}"


def write_actor(actor: Actor) -> dict[str, Any]:
    """Serialize an actor for the arguments of a built-in job."""
    return {
        "name": actor.name,
        "source": actor.source,
        "reason": actor.reason,
        "user": None if actor.user is None else str(actor.user.pk),
    }


def read_stored_actor(stored: Mapping[str, Any]) -> Actor:
    """Reverse ``write_actor()``. The user is loaded again, so that their current permissions apply.

    Raises:
        Cancel: The user no longer exists.
    """
    user = None
    if stored["user"] is not None:
        try:
            users = get_user_model()
        except ImproperlyConfigured:
            raise ConfigurationError(
                f"This worker can't check the permissions of user {stored['name']!r}. Add 'django.contrib.auth' and "
                "'django.contrib.contenttypes' to its INSTALLED_APPS."
            ) from None
        user = users._default_manager.filter(pk=stored["user"]).first()
        if user is None:
            raise Cancel(f"requested by user {stored['name']!r}, who no longer exists")
    return Actor(stored["name"], stored["source"], stored["reason"], user)
