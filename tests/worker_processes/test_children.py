"""A child process knows what its worker knows, shows its output, and runs its exit hooks."""

import signal
import textwrap

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Execution, Job, Worker
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.unknown_types import find_unknown_types
from tests.fixtures.python_path import python_path
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import ManageProcess, database_of_this_run

pytestmark = pytest.mark.slow

SETTINGS = """
from tests.worker_processes.settings import *
ROOT_URLCONF = "site_urls"
PGBROKER["JOB_MODULES"] = ["site_setup.jobs"]
"""

HEADER = """
import atexit, logging, os, pathlib, sys, threading, time
from django_pgbroker import job
HERE = pathlib.Path(os.environ["PYTHONPATH"].split(os.pathsep)[0])
IS_CHILD = sys.argv[0].endswith("child.py")
urlpatterns = []
def say(*words):  # A child's output is unbuffered, so another process can write between the parts of a print().
    sys.stdout.write(" ".join(map(str, words)) + os.linesep)
def wait_for(name):
    while not (HERE / name).exists():
        time.sleep(0.01)
"""

BOTH = """
job("in_thread")(lambda: None)
job("in_child", executor="process")(lambda: None)
"""

CELERY = """
from celery import Celery, shared_task, signals
app = Celery("site", broker="pgbroker://")
"""

LAUNCHERS = {
    "in memory": """
        sys.modules["made_up"] = module = types.ModuleType("made_up")
        vars(module).update(options)
        os.environ["DJANGO_SETTINGS_MODULE"] = "made_up"
    """,
    "configure": """
        del os.environ["DJANGO_SETTINGS_MODULE"]
        django.conf.settings.configure(**options)
    """,
}


class Site:
    """A project in a temporary folder. Its URLconf is ``site_urls``, and ``jobs`` is imported at startup."""

    def __init__(self, folder, rows):
        self.folder, self._rows, self.workers = folder, rows, []
        (folder / "site_setup").mkdir()
        (folder / "site_settings.py").write_text(SETTINGS)
        self.write(jobs="", site_urls="")

    def write(self, **modules):
        for name, source in modules.items():
            path = self.folder / ("site_setup/jobs.py" if name == "jobs" else f"{name}.py")
            path.write_text(HEADER + textwrap.dedent(source))

    def start(self, *arguments, launcher=None, **settings):
        program = ("manage.py",)
        if launcher:
            program = (
                "-c",
                "import django.conf, django.core.management, os, runpy, sys, types\n"
                "options = {k: v for k, v in runpy.run_module('site_settings').items() if k.isupper()}\n"
                f"{textwrap.dedent(launcher)}\ndjango.core.management.execute_from_command_line()",
            )
        environment = {
            "DJANGO_SETTINGS_MODULE": "site_settings",
            "PYTHONPATH": python_path(self.folder),
            "PYTHONUNBUFFERED": "",
        }
        arguments = ("pgbroker_worker", "--child-processes", "1", "--no-maintenance", *arguments)
        self.workers.append(ManageProcess(arguments, settings, database_of_this_run(), environment, program=program))
        return self.workers[-1]

    def enqueue(self, name, queue="default"):
        """The job is inserted directly, because this process doesn't have its type."""
        rows = self._rows
        with rows.gateway.connection.transaction():
            job_id = rows.job(rows.queue(queue), job_type_id=rows.job_type(name))
            rows.run("update pgbroker.job_payload set version = 1, arguments = '{}' where job_id = %s", job_id)
        return job_id

    def wait_until_completed(self, *job_ids):
        wait_until(lambda: {self._rows.state_of(each) for each in job_ids} == {JobState.COMPLETED}, "the jobs complete")


@pytest.fixture
def site(broker_database, tmp_path, rows):
    site = Site(tmp_path, rows)
    yield site
    for worker in site.workers:
        worker.kill()
        print(worker.output)  # noqa: T201 - shown by pytest where a test fails


def is_untouched(job_id):
    job = Job.objects.get(pk=job_id)
    return (job.state, job.attempt) == (JobState.PENDING, 0) and not Execution.objects.filter(job_id=job_id).exists()


def unknown_types():
    return [each.name for each in find_unknown_types(open_caller_gateway("default"), 100)]


# Modules


def test_children_load_what_the_urlconf_and_the_checks_import(site):
    site.write(
        jobs="""
            from django.core import checks
            checks.register(lambda **_: __import__("from_check") and [])
        """,
        library="def work(): say('ran in', 'child' if IS_CHILD else 'worker')",
        site_urls="""
            import library
            from django_pgbroker.signals import job_started
            job("from_urls", executor="process")(library.work)
            job_started.connect(lambda job_type, **_: say("received", job_type), weak=False)
        """,
        from_check="import library; job('from_check', executor='process')(library.work)",
    )
    job_ids = site.enqueue("from_urls"), site.enqueue("from_check")
    worker = site.start("--until-empty")

    assert worker.wait() == 0
    site.wait_until_completed(*job_ids)
    assert worker.lines.count("ran in child") == 2
    assert {"received from_urls", "received from_check"} <= set(worker.lines)


def test_children_skip_the_checks_if_the_worker_does(site):
    site.write(jobs=BOTH, site_urls="raise ImportError")
    job_id = site.enqueue("in_child")

    assert site.start("--until-empty", "--skip-checks").wait() == 0
    site.wait_until_completed(job_id)


def test_children_import_the_urlconf_that_the_worker_has(site):
    site.write(library="def work(): pass", site_urls="import library; job('late', executor='process')(library.work)")
    job_id = site.enqueue("late")

    assert site.start("--until-empty", "--skip-checks", launcher="django.setup(); import site_urls").wait() == 0
    site.wait_until_completed(job_id)


def test_children_know_celery_tasks_wherever_they_are_imported(site):
    task = "from celery import shared_task\n@shared_task(name=__name__)\ndef work(): (HERE / __name__).touch()"
    site.write(
        jobs=CELERY
        + textwrap.dedent("""
            app.conf.imports, app.conf.include = ["imported"], ["included"]
            signals.worker_init.connect(lambda **_: __import__("from_signal"), weak=False)
            @signals.worker_ready.connect
            def send(**_):
                for name in ("site_urls", "imported", "included", "from_signal"):
                    app.send_task(name)
        """),
        **dict.fromkeys(("site_urls", "imported", "included", "from_signal"), task),
    )
    site.start()

    for name in ("site_urls", "imported", "included", "from_signal"):
        wait_until((site.folder / name).exists, f"{name} runs")


def test_children_know_a_django_task_that_only_the_urlconf_imports(site):
    pytest.importorskip("django.tasks")
    with (site.folder / "site_settings.py").open("a") as file:
        file.write("TASKS = {'default': {'BACKEND': 'django_pgbroker.backend.PgBrokerBackend'}}\n")
        file.write("PGBROKER['QUEUES'] = {'default': {'executor': 'process'}}\n")
        file.write("DATABASES['default']['OPTIONS'] = {'pool': True}\n")
    site.write(
        site_urls="""
            from django.tasks import task
            @task
            def work(): say("ran", IS_CHILD)
            if not IS_CHILD: work.enqueue()
        """
    )
    worker = site.start("--until-empty")

    assert worker.wait() == 0
    assert worker.lines.count("ran True") == 1


# Job types that children can't load


@pytest.mark.parametrize(("launcher", "cause"), [("in memory", "made_up"), ("configure", "DJANGO_SETTINGS_MODULE")])
@pytest.mark.expects_errors(
    "child.failed_to_start", "worker.job_types_skipped", "ModuleNotFoundError", "ConfigurationError"
)
def test_a_worker_takes_no_process_jobs_if_children_cannot_load_the_settings(site, launcher, cause):
    site.write(jobs=BOTH + CELERY)
    in_child, in_thread = site.enqueue("in_child"), site.enqueue("in_thread")
    worker = site.start("--until-empty", launcher=LAUNCHERS[launcher])

    assert worker.wait() == 0
    site.wait_until_completed(in_thread)
    assert is_untouched(in_child)
    [line] = [each for each in worker.lines if "worker.job_types_skipped" in each]
    assert all(part in line for part in ("ERROR", cause, "in_child", "celery worker"))
    assert "in_thread" not in line
    assert worker.has_logged("worker.left_jobs")


@pytest.mark.expects_errors("child.failed_to_start", "worker.job_types_skipped", "ModuleNotFoundError")
def test_celery_tasks_wait_for_a_worker_whose_children_can_load_them(site):
    task = "@app.task(name='work')\ndef work(): say('ran')\nif 'made_up' in sys.modules: "
    site.write(jobs=CELERY, site_urls=f"from site_setup.jobs import app\n{task}app.send_task('work')")

    assert site.start("--until-empty", launcher=LAUNCHERS["in memory"]).wait() == 0
    assert is_untouched(Job.objects.get().pk)
    other = site.start("--until-empty")
    assert other.wait() == 0
    assert other.lines.count("ran") == 1


def test_a_worker_warns_if_children_get_other_settings(site):
    site.write(jobs=BOTH)
    job_id = site.enqueue("in_child")
    worker = site.start("--until-empty", launcher="django.conf.settings.configure(**options)")

    assert worker.wait() == 0
    site.wait_until_completed(job_id)
    assert worker.has_logged("child.settings_differ")


@pytest.mark.parametrize("failure", ["raise ImportError('no such thing')", "os._exit(7)"])
@pytest.mark.expects_errors("child.failed_to_start", "worker.job_types_skipped", "ImportError")
def test_jobs_wait_until_children_can_start_again(site, failure):
    site.write(jobs=BOTH, site_urls=f"if IS_CHILD and not (HERE / 'fixed').exists(): {failure}")
    in_child = site.enqueue("in_child")
    worker = site.start("--queues", "*")

    wait_until(lambda: worker.has_logged("worker.job_types_skipped"), "the worker says so")
    wait_until(lambda: unknown_types() == ["in_child"] and is_untouched(in_child), "the type is reported")
    in_new_queue = site.enqueue("in_child", "new")
    site.wait_until_completed(site.enqueue("in_thread", "new"))
    assert is_untouched(in_new_queue)

    (site.folder / "fixed").touch()
    site.wait_until_completed(in_child, in_new_queue)
    assert Execution.objects.get(job_id=in_child).attempt == 1
    assert Execution.objects.get(job_id=in_new_queue).attempt == 1


@pytest.mark.expects_errors("worker.job_types_skipped")
def test_only_the_job_type_that_children_lack_is_skipped(site):
    site.write(jobs=BOTH, fragile="assert not IS_CHILD, 'the cause'\njob('fragile', executor='process')(lambda: None)")
    launcher = """
        django.setup()
        import fragile
        fragile.job("from_main", executor="process")(lambda: None)
        fragile.job("by_queue")(lambda: None)
    """
    waiting = [site.enqueue("fragile"), site.enqueue("from_main"), site.enqueue("by_queue", "heavy")]
    running = [site.enqueue("in_child"), site.enqueue("by_queue")]
    queues = {"default": {}, "heavy": {"executor": "process"}}
    worker = site.start("--until-empty", "--queues", "default,heavy", launcher=launcher, QUEUES=queues)

    assert worker.wait() == 0
    site.wait_until_completed(*running)
    assert all(map(is_untouched, waiting))
    assert any("fragile" in line and "the cause" in line for line in worker.lines)


@pytest.mark.expects_errors("worker.job_types_skipped")
def test_a_job_type_that_a_deploy_removes_is_left_to_other_workers(site):
    site.write(jobs="job('old', executor='process')(lambda: (HERE / 'site_setup/jobs.py').write_text(''))")
    job_ids = [site.enqueue("old") for _ in range(3)]

    assert site.start("--until-empty", "--types", "old", CHILD_MAX_JOBS=1).wait() == 0
    site.wait_until_completed(job_ids[0])
    assert all(map(is_untouched, job_ids[1:]))


# Output


@pytest.mark.parametrize("executor", ["thread", "process"])
def test_output_appears_while_the_job_runs(site, executor):
    site.write(
        jobs=f"""
            @job("talk", executor={executor!r})
            def talk():
                logging.getLogger("shop").info("logged line")
                logging.getLogger("shop").debug("hidden line")
                print("printed line")
                wait_for("never")
        """
    )
    site.enqueue("talk")
    worker = site.start("-v", "2")

    wait_until(lambda: "printed line" in worker.lines, "the line appears")
    assert [worker.output.count(each) for each in ("logged line", "job.started", "hidden line")] == [1, 1, 0]


@pytest.mark.parametrize("pool", ["prefork", "threads"])
@pytest.mark.parametrize(("verbosity", "count"), [("1", 0), ("2", 1)])
def test_verbosity_shows_the_info_lines_of_celery_tasks(site, pool, verbosity, count):
    site.write(
        jobs=CELERY
        + textwrap.dedent(f"""
            from celery.utils.log import get_task_logger
            app.conf.worker_pool = {pool!r}
            @app.task(name="talk")
            def talk():
                get_task_logger("shop.tasks").info("info line")
                get_task_logger("shop.tasks").warning("warning line")
            signals.worker_ready.connect(lambda **_: talk.delay(), weak=False)
        """)
    )
    worker = site.start("-v", verbosity)

    wait_until(lambda: worker.has_logged("warning line"), "the task runs")
    assert ["talk[" in line for line in worker.lines if "info line" in line] == [True] * count
    assert worker.output.count("warning line") == 1


# Exit hooks

HOOKS = (
    CELERY
    + """
def hook(name):
    say("began", name)
    wait_for("gate")
    time.sleep(0.7)
    say("finished", name)
@job("work", executor="process")
def work(ctx):
    atexit.register(hook, "atexit")
    signals.worker_process_shutdown.connect(lambda **_: hook("signal"), weak=False)
    def linger():
        threading.main_thread().join()
        ctx.logger.warning("late")
        hook("thread")
    threading.Thread(target=linger).start()
"""
)


@pytest.mark.parametrize("max_jobs", [None, 1])
def test_exit_hooks_finish_before_the_worker_exits(site, max_jobs):
    site.write(jobs=HOOKS)
    job_id = site.enqueue("work")
    worker = site.start("--until-empty", CHILD_MAX_JOBS=max_jobs)
    site.wait_until_completed(job_id)
    wait_until(lambda: Worker.objects.get().stopped_at, "the worker's row doesn't wait for the hooks")
    (site.folder / "gate").touch()

    assert worker.wait() == 0
    before_exit = worker.output.partition("worker.stopped")[0].splitlines()
    assert {"finished atexit", "finished signal", "finished thread"} <= set(before_exit)


def test_the_replacement_does_not_wait_for_exit_hooks(site):
    site.write(
        jobs="""
            @job("work", executor="process")
            def work():
                atexit.register(lambda: wait_for("gate") or say("finished atexit"))
        """
    )
    job_ids = site.enqueue("work"), site.enqueue("work")
    worker = site.start(CHILD_MAX_JOBS=1)
    site.wait_until_completed(*job_ids)
    (site.folder / "gate").touch()

    wait_until(lambda: worker.output.count("finished atexit") == 2, "both children finish their hooks")


@pytest.mark.parametrize("ending", ["timeout", "second signal", "worker killed"])
def test_an_exit_hook_that_hangs_in_c_is_ended(site, ending):
    site.write(
        jobs="""
            import ctypes
            def hang():
                say("hanging")
                ctypes.PyDLL(None).sleep(100)
            job("work", executor="process")(lambda: atexit.register(hang) and None)
        """
    )
    worker = site.start()
    site.wait_until_completed(site.enqueue("work"))
    worker.send(signal.SIGKILL if ending == "worker killed" else signal.SIGTERM)
    wait_until(lambda: "hanging" in worker.lines, "the hook starts")
    if ending == "second signal":
        worker.send_again(signal.SIGTERM)

    wait_until(lambda: worker.has_closed_output, "all processes exit", seconds=60)
    assert worker.has_logged("child.exit_timed_out") == (ending == "timeout")


def test_a_child_starts_each_job_with_a_clean_session(site):
    site.write(
        jobs="""
            from django.db import connection
            @job("work", executor="process")
            def work():
                with connection.cursor() as cursor:
                    say("found", *cursor.execute("select current_setting('search_path'), pg_backend_pid()").fetchone())
                    cursor.execute("set search_path to acme")
        """
    )
    site.enqueue("work"), site.enqueue("work")
    worker = site.start("--until-empty", "--child-processes=1")

    assert worker.wait() == 0
    first, second = (line for line in worker.lines if line.startswith("found"))
    assert first == second
