"""Projects start on Windows and macOS. Both are simulated by removing what they lack from a Linux process."""

import pytest

from tests.migrations.conftest import ADMIN_SETTINGS

pytestmark = pytest.mark.slow

APPS = [f"django.contrib.{name}" for name in ("admin", "auth", "contenttypes", "sessions", "messages")]

SETTINGS = """
ROOT_URLCONF = "shop.urls"
PGBROKER = {"CHILD_MEMORY_LIMIT_MB": 500}
"""

FILES = {
    "__init__": "",
    "urls": "from django.contrib import admin\nfrom django.urls import path\nurlpatterns = [path('', admin.site.urls)]",
    "jobs": """
from django_pgbroker import job

@job("shop.add", executor="process")
def add(a, b):
    return a + b
""",
    "tests": """
from django.contrib import admin
from django.contrib.auth.models import User
from django.test import TestCase
from shop.jobs import add

class Test(TestCase):
    def test_admin(self):
        handle = add.enqueue(1, 2)
        self.client.force_login(User.objects.create(username="ada", is_staff=True, is_superuser=True))
        self.assertEqual(self.client.get(f"/django_pgbroker/job/{handle.id}/change/").status_code, 200)
        for model in admin.site._registry:
            url = f"/{model._meta.app_label}/{model._meta.model_name}/"
            self.assertEqual(self.client.get(url, follow=True).status_code, 200)
""",
}

WINDOWS = """
# These choose their implementation by the real platform.
import asyncio, concurrent.futures.thread, logging, multiprocessing.connection, random, shutil, subprocess, uuid
import billiard.pool, celery.beat, celery.worker.control
import os, select, selectors, signal, socket, sys, time

for name in ("pwd", "grp", "resource", "fcntl", "termios", "tty", "pty", "syslog"):
    sys.modules[name] = None
for module, names in {
    os: "fork register_at_fork getuid geteuid getgid killpg setsid setpgid getpgid sysconf uname getloadavg wait nice"
        " sched_getaffinity memfd_create pipe2 mkfifo WNOHANG O_NONBLOCK",
    select: "poll epoll POLLIN POLLOUT POLLERR POLLHUP",
    selectors: "PollSelector EpollSelector",
    signal: "SIGKILL SIGHUP SIGUSR1 SIGUSR2 SIGALRM SIGCHLD SIGPIPE SIGQUIT SIGSTOP SIGCONT SIGWINCH SIG_BLOCK alarm"
        " setitimer pthread_kill pthread_sigmask",
    socket: "AF_UNIX MSG_DONTWAIT",
    time: "tzset clock_gettime CLOCK_BOOTTIME CLOCK_MONOTONIC",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
selectors.DefaultSelector = selectors.SelectSelector

import django, importlib, pkgutil
django.setup()
import django_pgbroker
from django.core.management import CommandError, call_command
from django_pgbroker import JobState
from shop.jobs import add

for module in pkgutil.walk_packages(django_pgbroker.__path__, "django_pgbroker."):
    importlib.import_module(module.name)
call_command("migrate", verbosity=0)
call_command("check", databases=["default"])
tasks = celery.Celery(broker="pgbroker://")
tasks.send_task("shop.other").revoke()
first, second = add.enqueue(1, 2), add.enqueue(3, 4)
for line in (
    f"jobs cancel {first.id}", f"run {second.id}", "status", "reaper --once", "scheduler --once", "queues list",
    "workers list", "schedules list", "audit", "doctor",
):
    command, *arguments = line.split()
    try:
        call_command(f"pgbroker_{command}", *arguments)
    except SystemExit:
        assert command == "doctor"
assert (first.status(), second.result()) == (JobState.CANCELLED, 7)
for command, *arguments in (["worker"], ["worker", "--processes=2"], ["worker", "--reload"]):
    try:
        call_command(f"pgbroker_{command}", *arguments)
    except CommandError as error:
        assert "Windows" in str(error), error
    else:
        raise AssertionError(command)
call_command("test", interactive=False)
"""

#: Imported by the settings, so that it applies to child processes too.
MACOS = """
import os, pathlib, resource

def refuse(*_):
    raise ValueError("current limit exceeds maximum limit")

def read_text(path, *args, original=pathlib.Path.read_text, **kwargs):
    if path.parts[:2] == ("/", "proc"):
        raise FileNotFoundError(path)
    return original(path, *args, **kwargs)

resource.setrlimit, pathlib.Path.read_text = refuse, read_text
for name in ("sched_getaffinity", "memfd_create", "pipe2"):
    vars(os).pop(name, None)
"""

RUN_A_JOB = """
import django
django.setup()
from django.core.management import call_command
from shop.jobs import add

call_command("migrate", verbosity=0)
handle = add.enqueue(1, 2)
call_command("pgbroker_worker", "--until-empty", "--no-maintenance", "--child-processes=1", "--max-memory=5000")
assert handle.result() == 3
"""


def create_shop(project, more_settings=""):
    project.apps = [*APPS, "admin_extra_buttons", "django_pgbroker", "shop"]
    project.configure()
    with (project.folder / "project_settings.py").open("a") as settings:
        settings.write(ADMIN_SETTINGS + SETTINGS + more_settings)
    (project.folder / "shop").mkdir()
    for name, text in FILES.items():
        (project.folder / f"shop/{name}.py").write_text(text)


def test_on_windows_everything_works_except_worker_which_raises(project):
    create_shop(project)

    shown = project.run("-c", WINDOWS)

    assert "Ran 1 test" in shown
    assert "Traceback" not in shown


def test_on_macos_a_refused_memory_limit_is_a_warning(project):
    create_shop(project, MACOS)

    shown = project.run("-c", RUN_A_JOB)

    assert "CHILD_MEMORY_LIMIT_MB" in shown
    assert "Traceback" not in shown
