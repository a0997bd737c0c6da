"""The private names of web servers, and of Python's exit, that ``in_process/servers.py`` depends on."""

import asyncio
import inspect
import subprocess
import sys
from types import SimpleNamespace

import pytest
from django.core import management
from django.utils import autoreload

from django_pgbroker.in_process import servers


def test_exit_hook_runs_before_python_waits_for_threads():
    code = "import threading as t; e = t.Event(); t.Thread(target=e.wait).start(); t._register_atexit(e.set)"
    subprocess.run([sys.executable, "-S", "-c", code], check=True, timeout=60)


def test_reloader_starts_the_server_through_its_subprocess_module(monkeypatch):
    def run(_command, env, **_):
        started.append(autoreload.DJANGO_AUTORELOAD_ENV in env)
        return SimpleNamespace(returncode=statuses.pop())

    started, statuses = [], [0, servers._RELOAD_STATUS]
    monkeypatch.setattr(autoreload, "subprocess", SimpleNamespace(run=run))
    monkeypatch.setattr(autoreload, "get_child_arguments", list)
    assert (autoreload.restart_with_reloader(), started) == (0, [True, True])
    assert "django.setup" in inspect.getsource(management.ManagementUtility.execute)


def test_gunicorn_forks_and_loads_the_project_in_the_known_frames():
    arbiter, base = pytest.importorskip("gunicorn.arbiter"), pytest.importorskip("gunicorn.workers.base")
    spawn, initialize = arbiter.Arbiter.spawn_worker.__code__, base.Worker.init_process.__code__
    assert "fork" in spawn.co_names
    assert "worker" in spawn.co_varnames
    assert {"load_wsgi", "booted"} <= set(initialize.co_names)


def test_uvicorn_calls_startup_and_shutdown(monkeypatch):
    uvicorn = pytest.importorskip("uvicorn")
    calls = []

    class Server(uvicorn.Server):
        async def main_loop(self):
            calls.append("serve")

    lifecycle = SimpleNamespace(start=lambda: calls.append("start"), stop=lambda _is_aborted: calls.append("stop"))
    monkeypatch.setattr(servers, "_lifecycle", lifecycle)
    assert uvicorn.Server.__module__ == "uvicorn.server"
    servers._wrap_uvicorn(Server)
    asyncio.run(Server(uvicorn.Config(lambda *_: None, port=0, lifespan="off", log_config=None)).serve())
    assert calls == ["start", "serve", "stop"]
