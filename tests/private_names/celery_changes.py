"""Print the attributes of Celery's and kombu's modules and classes that sending and running a task change."""

import json
import pkgutil
import sys
from contextlib import suppress
from importlib import import_module
from types import ModuleType

import django
from django.core.management import call_command
from django.db import transaction

PACKAGES = ("celery", "kombu", "billiard")

#: These packages fill them in themselves, on first use.
OWN_STATE = {"kombu.Message", "kombu.common._node_id"}


def read_attributes():
    found = {}
    for module_name, module in list(sys.modules.items()):
        if module_name.partition(".")[0] in PACKAGES:
            for name, value in list(vars(module).items()):
                found[f"{module_name}.{name}"] = value
                if issubclass(type(value), type) and value.__module__ == module_name:
                    found |= {f"{module_name}.{value.__name__}.{key}": each for key, each in vars(value).items()}
    return {name: value for name, value in found.items() if not issubclass(type(value), ModuleType)}


def print_changes(before):
    changed = [name for name, value in read_attributes().items() if before.get(name, before) is not value]
    changed = [name for name in changed if ".__annotat" not in name]  # Python caches annotations on first use.
    print(json.dumps(sorted(set(changed) - OWN_STATE)))  # noqa: T201


def main():
    for package in PACKAGES:
        for module in pkgutil.walk_packages(import_module(package).__path__, f"{package}.", onerror=lambda _: None):
            with suppress(Exception):  # It needs a library that isn't installed.
                import_module(module.name)
    add = import_module("tests.celery_broker.shop.tasks").add
    before = read_attributes()

    django.setup()
    with transaction.atomic():
        result = add.delay(1, 2)
    print_changes(before)

    call_command("pgbroker_worker", "--until-empty")
    assert result.get(timeout=5) == 3
    print_changes(before)


if __name__ == "__main__":
    main()
