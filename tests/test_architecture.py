"""Check the layers of the package and its other layout rules, by reading the imports in the source."""

import ast
import re
import sys
from collections.abc import Iterator
from functools import cache
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

from django_pgbroker.store.statement import statement_names

ROOT = Path(__file__).parent.parent
PACKAGE = "django_pgbroker"

LAYERS = {
    "domain": 0,
    "cursor_wrappers": 1,
    "lazy": 2,
    "jit": 2,
    "conf": 3,
    "telemetry": 3,
    "plugins": 3,
    "signals": 3,
    "registry": 4,  # A job type reads DEFAULT_RETRY.
    "tenancy": 4,  # It reads the settings, and models read it.
    "models": 5,
    "store": 5,
    "runtime": 6,
    "operations": 7,
    "worker": 8,
    "maintenance": 9,
    "outbox": 9,
    "mail": 9,
    "inline": 9,
    "presenters": 9,
    "metrics": 10,
    "views": 11,
    "http": 11,
    "templatetags": 11,
    "urls": 11,
    "migrations": 11,
    "jobs": 11,
    "admin": 11,
    "management": 11,
    "service": 11,
    "in_process": 11,
    "middleware": 11,
    "contrib": 11,
    "checks": 11,
    "apps": 11,
    "backend": 11,
    "testing": 11,
}
ENTRY_POINTS = {part for part, layer in LAYERS.items() if layer == 11}

#: Third-party packages that ``domain`` may import.
DOMAIN_MAY_USE = {"croniter", "annotationlib"}  # annotationlib is in the standard library from Python 3.14.

#: The entry points that may use statements and cursors, with the reason.
ENTRY_POINTS_WITH_SQL = {
    "contrib": "the Celery adapter has its own tables, and a pool that records starts",
    "testing": "it runs the worker's statements on the test's connection",
}

#: Imports inside a function, with the reason. Any module of ``admin`` may have them, because every process imports it.
LATE_IMPORTS = {
    "django_pgbroker.management.output.text": "only a table that is too wide for the terminal needs rich",
    "django_pgbroker.management.commands.pgbroker_status": "only --watch needs rich",
    "django_pgbroker.metrics.samples": "only a process that is scraped needs prometheus-client",
    "django_pgbroker.outbox.senders.kombu_client": "only a Celery destination needs celery",
    "django_pgbroker.apps": "only migrate needs the code that adds permissions",
    "django_pgbroker.checks": "most commands run the checks, and most projects use few of the features",
    "django_pgbroker.views": "the URLconf imports it, and only a scrape needs the metrics",
    "django_pgbroker.operations.actions.permissions": "every process imports it for the admin, but few need the store",
    "django_pgbroker.domain.celery_hints": "only an error message needs fractions",
    "django_pgbroker.worker.handlers.context": "a worker whose jobs add nothing needn't load the planner",
    "django_pgbroker.operations.handles": "enqueueing must not load the operator actions",
    "django_pgbroker.operations.declared_job": "every process declares job types, but not every process enqueues",
}


def sources(*folders: str) -> Iterator[Path]:
    for folder in folders:
        yield from sorted((ROOT / folder).rglob("*.py"))


def module_name(path: Path) -> str:
    parts = path.relative_to(ROOT).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


@cache
def parse(path: Path) -> ast.Module:
    return ast.parse(path.read_text(encoding="utf-8"), str(path))


MODULES = {module_name(path): path for path in sources(PACKAGE)}


@cache
def imports_of(name: str) -> set[str]:
    """Return every module that a module imports, also inside functions."""
    found = set()
    for node in ast.walk(parse(MODULES[name])):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{name}: imports are absolute"
            module = node.module or ""
            inner = {f"{module}.{alias.name}" for alias in node.names} & set(MODULES)
            outer = {alias.name for alias in node.names if f"{module}.{alias.name}" not in MODULES}
            found |= inner | ({module} if outer else set())
    return found


def own_imports_of(name: str) -> set[str]:
    return {each for each in imports_of(name) if each.split(".")[0] == PACKAGE}


def part_of(module: str) -> str:
    """Return the package or module directly below the root, which has a layer."""
    return module.split(".")[1] if "." in module else ""


BELOW_THE_ROOT = [name for name in MODULES if name != PACKAGE]


def test_every_package_has_a_layer():
    assert {part_of(name) for name in MODULES} - {""} <= set(LAYERS)


def test_the_map_of_the_code_has_every_package_in_its_layer():
    rows = re.findall(r"^\| (\d+) \| (.*?) \|", (ROOT / "docs/contributing.md").read_text(), re.MULTILINE)

    assert {name: int(layer) for layer, cell in rows for name in re.findall(r"`(\w+)(?:/|\.py)`", cell)} == LAYERS


def test_modules_import_only_from_lower_layers_and_their_own_package():
    for name in BELOW_THE_ROOT:
        part = part_of(name)
        upward = {
            each
            for each in own_imports_of(name)
            if part_of(each) != part and LAYERS.get(part_of(each), 12) >= LAYERS[part] and part not in ENTRY_POINTS
        }
        assert not upward, f"{name}: layer {LAYERS[part]} may not import {sorted(upward)}"


def test_no_module_imports_the_root_package():
    """The root package imports from most layers, so importing from it would create a cycle."""
    for name in BELOW_THE_ROOT:
        assert PACKAGE not in own_imports_of(name), name


def test_domain_imports_only_the_standard_library():
    for name in (each for each in MODULES if part_of(each) == "domain"):
        tops = {each.split(".")[0] for each in imports_of(name)}
        assert tops <= set(sys.stdlib_module_names) | {PACKAGE} | DOMAIN_MAY_USE, name


def test_only_the_listed_entry_points_import_the_store():
    readers = {
        part_of(name)
        for name in MODULES
        if part_of(name) in ENTRY_POINTS and any(part_of(each) == "store" for each in own_imports_of(name))
    }
    assert readers == set(ENTRY_POINTS_WITH_SQL)


def test_only_operations_and_entry_points_import_models():
    readers = {part_of(name) for name in MODULES if any(part_of(each) == "models" for each in own_imports_of(name))}
    assert readers <= {"models", "operations", *ENTRY_POINTS}


def test_the_public_api_imports_no_models():
    """Settings and ``jobs.py`` files import it before models can be loaded."""
    seen: set[str] = set()
    to_see = [PACKAGE]
    while to_see:
        name = to_see.pop()
        if name not in seen:
            seen.add(name)
            to_see += own_imports_of(name)
    assert len(seen) > 10
    assert {part_of(name) for name in seen}.isdisjoint({"models", "admin", "apps", "migrations"})


def test_there_are_no_import_cycles():
    graph = {name: own_imports_of(name) - {name} for name in MODULES}
    try:
        list(TopologicalSorter(graph).static_order())
    except CycleError as error:
        pytest.fail(" -> ".join(error.args[1]))


def test_every_module_has_a_docstring():
    for path in sources(PACKAGE, "example_project", "tools"):
        is_generated = "migrations" in path.parts and not path.name.startswith("_")
        if path.stat().st_size and not is_generated:
            assert ast.get_docstring(parse(path)), path


def test_imports_inside_functions_are_the_listed_ones():
    late = {
        name
        for name, path in MODULES.items()
        for function in ast.walk(parse(path))
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda)
        for node in ast.walk(function)
        if isinstance(node, ast.Import | ast.ImportFrom)
    }
    assert {name for name in late if part_of(name) != "admin"} == set(LATE_IMPORTS)


def signals_of(tree: ast.Module) -> set[str]:
    return {
        alias.asname or alias.name
        for node in ast.walk(tree)
        if isinstance(node, ast.ImportFrom) and (node.module or "").endswith("signals")
        for alias in node.names
    }


def test_only_the_gateway_opens_cursors_and_only_it_and_the_runtime_connect():
    callers = set()
    for name, path in MODULES.items():
        signals = signals_of(parse(path))
        for node in ast.walk(parse(path)):
            if not (isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute)):
                continue
            is_signal = isinstance(node.func.value, ast.Name) and node.func.value.id in signals
            if node.func.attr in {"cursor", "connect", "create_connection"} and not is_signal:
                callers.add(name)
    may = {"runtime", *ENTRY_POINTS_WITH_SQL}
    assert f"{PACKAGE}.store.gateway" in callers
    callers -= {f"{PACKAGE}.store.gateway"}
    callers -= {f"{PACKAGE}.outbox.senders.webhook"}  # It connects to an HTTP server.
    assert not {name for name in callers if part_of(name) not in may}


@pytest.mark.parametrize(
    "name", [f"{PACKAGE}.worker.{each}" for each in ("pools.thread", "handlers.executor", "handlers.context")]
)
def test_code_that_runs_handlers_does_not_import_the_store(name):
    assert not {each for each in own_imports_of(name) if part_of(each) == "store"}


@pytest.mark.parametrize(("package", "allowed"), [("handlers", ("handlers",)), ("pools", ("handlers", "pools"))])
def test_handlers_and_pools_do_not_import_the_rest_of_the_worker(package, allowed):
    worker = f"{PACKAGE}.worker."
    for name in MODULES:
        if name.startswith(worker + package) and name != f"{worker}pools.factory":
            imported = {each.split(".")[2] for each in own_imports_of(name) if each.startswith(worker)}
            assert imported <= set(allowed), name


def test_every_statement_has_a_caller():
    """By name, in a string: the gateway looks statements up."""
    strings = {
        node.value
        for path in MODULES.values()
        for node in ast.walk(parse(path))
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    }
    assert set(statement_names()) <= strings
