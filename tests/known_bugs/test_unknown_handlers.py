"""An unregistered job type name is never imported as code, and its job is visibly parked."""

import ast
import json
from pathlib import Path

import pytest

import django_pgbroker
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.models import Execution, Job
from tests.known_bugs import jobs
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs as scenario

pytestmark = pytest.mark.slow

PACKAGE = Path(django_pgbroker.__file__).parent

#: Modules that turn stored bytes into objects or code, and names that turn text into code.
LOADERS = {"pickle", "cPickle", "_pickle", "dill", "cloudpickle", "marshal", "shelve", "yaml", "jsonpickle", "runpy"}
EVALUATORS = {"eval", "exec", "compile", "__import__", "import_module", "import_string", "load_module", "loads_pickle"}


def store(rows, name, arguments):
    """Insert a job directly, as anyone with write access to the tables could."""
    job_id = rows.job(rows.queue(), job_type_id=rows.job_type(name))
    rows.run("update pgbroker.job_payload set arguments = %s::jsonb where job_id = %s", json.dumps(arguments), job_id)
    return job_id


@pytest.fixture
def hostile(tmp_path):
    """Job type names and arguments that would create a marker file if they were run or imported."""
    mark = tmp_path / "mark"
    (tmp_path / "raises_on_import.py").write_text(f"open({str(mark)!r}, 'w').close()\nraise RuntimeError\n")
    touch = f"touch {mark}"
    names = {
        "os.system": {"command": touch},
        "builtins.eval": {"source": f"__import__('os').system({touch!r})"},
        "subprocess.call": {"args": ["touch", str(mark)]},
        "__main__.f": {},
        "no.such.mod.f": {},
        "raises_on_import.f": {},
        "string.digits": {},
    }
    return mark, names


def test_unknown_job_types_are_parked_and_do_not_block_other_jobs(start_process, tracker, rows, hostile, monkeypatch):
    mark, names = hostile
    monkeypatch.setenv("PYTHONPATH", f"{mark.parent}")
    ids = {name: store(rows, name, arguments) for name, arguments in names.items()}
    good = tracker.enqueue(scenario.quick)
    worker = start_process("--concurrency", "1")

    wait_until(lambda: good.status() is JobState.COMPLETED, "the good one runs")
    wait_until(lambda: {rows.state_of(each) for each in ids.values()} == {JobState.PARKED}, "the others are parked")

    assert set(Job.objects.values_list("parked_reason", "attempt")) == {(ParkedReason.UNKNOWN_TYPE, 0)}
    assert not Execution.objects.exclude(job_id=good.id).exists()
    for name in names:
        wait_until(lambda name=name: worker.has_logged(name), "the type is logged")
    assert not mark.exists()
    assert worker.is_alive


def test_a_job_of_a_newer_release_waits_for_a_worker_that_knows_it(start_process, tracker, rows):
    older = start_process("--concurrency", "1")
    handle = tracker.enqueue(jobs.known_here)
    wait_until(lambda: handle.status() is JobState.PARKED, "the older release parks the job")
    beside = tracker.enqueue(scenario.quick)
    wait_until(lambda: beside.status() is JobState.COMPLETED, "the older release runs other jobs")

    newer = start_process("--concurrency", "1", "--settings", "tests.known_bugs.settings")
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the newer one takes it")

    assert Execution.objects.get(job_id=handle.id).attempt == 1
    assert rows.one("select process_id from effect where job_id = %s", handle.id) == newer.pid
    assert older.is_alive


def find_unsafe_code(text):
    """Yield the imports and calls in this source that could turn stored text into code or objects."""
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Import):
            yield from LOADERS & {alias.name.partition(".")[0] for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            yield from LOADERS & {(node.module or "").partition(".")[0]}
            yield from EVALUATORS & {alias.name for alias in node.names}
        elif isinstance(node, ast.Call):
            called = node.func
            if isinstance(called, ast.Name):
                yield from EVALUATORS & {called.id}
            elif isinstance(called, ast.Attribute) and ast.unparse(called.value) != "re":
                yield from EVALUATORS & {called.attr}


#: The allowed uses. They load names from the project's settings or from the program, never from the database.
ALLOWED_USES = {
    "in_process/servers.py": {"import_module"},  # Only uwsgidecorators.
    "lazy.py": {"import_string"},  # a path in the package's own source
    "jobs.py": {"import_string"},  # the same
    "operations/declared_job.py": {"import_string"},  # the same
    "service/checks.py": {"import_module"},  # the package itself
    "plugins.py": {"import_string"},  # middleware and functions in PGBROKER
    "runtime/encryption.py": {"import_module"},  # cryptography
    "runtime/discovery.py": {"import_module"},  # PGBROKER["JOB_MODULES"]
    "apps.py": {"import_module", "import_string"},  # a backend in TASKS
    "backend/settings.py": {"import_string"},  # a backend in TASKS
    "backend/framework.py": {"import_string"},  # the same
    "backend/registration.py": {"import_module"},  # the tasks.py of an app in INSTALLED_APPS
    "backend/task.py": {"import_module"},  # a task that the project itself unpickles
    "operations/actions/results.py": {"import_string"},  # a function that domain/actions.py names
    "worker/pools/process/child.py": {"import_module"},  # the module of a handler that the worker has imported
    "worker/pools/process/protocol.py": {"pickle"},  # over a socket between a worker and its own child
    "management/overrides.py": {"import_module"},  # a command of an app in INSTALLED_APPS
    "models/managers.py": {"compile"},  # Django's SQL compiler, not the built-in function
    "admin/celery_tasks.py": {"compile"},  # the same
    "models/tenant_filter.py": {"compile"},  # the same
    "operations/queries/argument_search.py": {"compile"},  # the same
    "outbox/protocols.py": {"import_string"},  # a class of the package
    "mail/backend.py": {"import_string"},  # an email backend in the settings
    "contrib/celery/app.py": {"import_module"},  # the Celery app in CELERY_APP or next to the settings
    "contrib/celery/checks.py": {"import_module"},  # the Celery app next to the settings
    "contrib/celery/consumer/link.py": {"pickle"},  # over a socket between a Celery worker and its sidecar
    "contrib/celery/hidden_arguments.py": {"pickle"},  # a copy in memory of a request that Celery has decoded
    "contrib/celery/redrives.py": {"import_string"},  # a model of django-celery-results
    "contrib/celery/moving/inbound.py": {"import_module"},  # a module of the package
    "contrib/celery/moving/redis.py": {"eval"},  # Redis's command, with a script in the package's own source
    "contrib/celery/moving/redis_target.py": {"eval"},  # the same
    "contrib/celery/moving/outbound.py": {"import_module"},  # a module of the package
    "contrib/celery/moving/rabbitmq_target.py": {"import_module"},  # modules of kombu and Celery that 5.4 lacks
}


def test_package_never_evaluates_stored_text():
    uses = {str(path.relative_to(PACKAGE)): set(find_unsafe_code(path.read_text())) for path in PACKAGE.rglob("*.py")}

    assert {name: found for name, found in uses.items() if found} == ALLOWED_USES


@pytest.mark.parametrize(
    "text",
    [
        "import pickle", "from yaml import load", "eval(x)", "importlib.import_module(x)", "builtins.exec(x)",
        "from django.utils.module_loading import import_string",
    ],
)  # fmt: skip
def test_source_check_detects_unsafe_code(text):
    assert list(find_unsafe_code(text))
