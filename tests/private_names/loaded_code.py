"""Load the whole package, and print its overrides of private names and its functions inside other packages."""

import json
import pkgutil
import sys
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from types import FunctionType

import django
from django.core.management import call_command

import django_pgbroker
from tests.private_names.uses import is_own, is_private

FOLDER = Path(django_pgbroker.__file__).parent


def list_classes(module):
    values = list(vars(module).values())
    return [each for each in values if issubclass(type(each), type) and each.__module__ == module.__name__]


def find_overrides(module):
    for cls in list_classes(module):
        bases = [each for each in cls.__mro__ if not is_own(each.__module__)]
        for name, value in vars(cls).items():
            code = value.fget if isinstance(value, property) else value
            if is_private(name) and is_ours(code) and any(name in vars(each) for each in bases):
                yield str(Path(module.__file__).relative_to(FOLDER)), cls.__name__, name


def is_ours(value):
    return type(value) is FunctionType and value.__code__.co_filename.startswith(f"{FOLDER}/")


def find_patches(module):
    for owner in (module, *list_classes(module)):
        yield from (f"{owner.__name__}.{name}" for name, value in list(vars(owner).items()) if is_ours(value))


def main():
    django.setup()
    call_command("check", stdout=sys.stderr)
    for each in pkgutil.walk_packages([str(FOLDER)], "django_pgbroker."):
        with suppress(ModuleNotFoundError):  # It needs an extra that isn't installed.
            import_module(each.name)
    modules = {name: each for name, each in sys.modules.items() if getattr(each, "__file__", None)}
    overrides = [found for name, each in modules.items() if is_own(name) for found in find_overrides(each)]
    hosts = [each for name, each in modules.items() if not is_own(name) and "example_project" not in name]
    sys.stdout.write(json.dumps([overrides, [found for each in hosts for found in find_patches(each)]]))


if __name__ == "__main__":
    main()
