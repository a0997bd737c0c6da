"""Find out, in the process that sends a task, which of its reprs Celery has written and which the project has."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from celery.utils.imports import symbol_by_name

from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.domain.celery_arguments import OWN_REPRS_PROPERTY

#: Until a message reaches the transport, this property identifies each default repr. The option ``headers`` and
#: a receiver of ``before_task_publish`` can still replace one.
DEFAULTS_PROPERTY = "pgbroker_default_reprs"

_NAMES = ("argsrepr", "kwargsrepr")


def watch_reprs(app: Any) -> None:
    """Make an app note the default reprs of its messages. This doesn't create ``app.amqp``, which is slow to import."""
    if "amqp" in vars(app):
        _watch(app.amqp)
    elif getattr(app.amqp_cls, "func", None) is not _create_amqp:
        app.amqp_cls = partial(_create_amqp, app.amqp_cls)


def _create_amqp(original: Any, app: Any) -> Any:
    _watch(amqp := symbol_by_name(original)(app=app))
    return amqp


def _watch(amqp: Any) -> None:
    """A project's own ``as_task_v2()`` may hide values, so its messages get no mark."""
    create = amqp.task_protocols[2]
    if getattr(create, "__func__", None) is symbol_by_name("celery.app.amqp:AMQP").as_task_v2:
        amqp.task_protocols[2] = partial(_create_message, create)
        if vars(amqp).get("create_task_message") == create:
            amqp.create_task_message = amqp.task_protocols[2]


def _create_message(create: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    message = create(*args, **options)
    defaults = {name: _identify(message.headers[name]) for name in _NAMES if options.get(name) is None}
    message.properties[DEFAULTS_PROPERTY] = defaults
    return message


def _identify(text: object) -> int:
    """A replacement can have the same text, if the hidden value is after the cut."""
    return hash((id(text), str(text)))


def mark_own_reprs(headers: Mapping[str, Any], properties: dict[str, Any]) -> None:
    """Add the mark to the properties of a message that is being published."""
    if (defaults := properties.pop(DEFAULTS_PROPERTY, None)) is None:
        watch_reprs(get_app())  # The app may not have existed when Django started.
    else:
        properties[OWN_REPRS_PROPERTY] = [name for name in _NAMES if defaults.get(name) != _identify(headers.get(name))]
