"""Handlers for the drills. They record an effect when they start, and another as their last step."""

import os
import signal
import subprocess
import sys
import time

from django_pgbroker import Constant, current_job, job
from tests.fault_injection import crash_points
from tests.worker_processes.jobs import execute, record_effect, wait_for_gate

#: No drill may run out of attempts.
PLENTY = 1000


@job("drill.work", retry=Constant(0), max_attempts=PLENTY)
def work(milliseconds=0, gate=None):
    record_effect("begun")
    crash_points.reach(crash_points.HANDLER)
    if gate:
        wait_for_gate(gate)
    time.sleep(milliseconds / 1000)
    record_effect("done")


@job("drill.work_in_order", retry=Constant(0), max_attempts=PLENTY, sequence_key="only")
def work_in_order():
    record_effect("begun")
    record_effect("done")


@job("drill.pay", retry=Constant(0), max_attempts=PLENTY, atomic=True)
def pay():
    """Write effects and enqueue a job. Both must happen exactly once, whatever crashes."""
    record_effect("paid")
    crash_points.reach(crash_points.HANDLER)
    notify.enqueue()
    record_effect("done")


@job("drill.notify", retry=Constant(0), max_attempts=PLENTY)
def notify():
    record_effect("notified")


@job("drill.lose_a_child", retry=Constant(0), max_attempts=PLENTY)
def lose_a_child():
    """On the first attempt, kill the handler's child process, as the OOM killer would."""
    record_effect("begun")
    with subprocess.Popen([sys.executable, "-S", "-c", "import time; time.sleep(60)"]) as child:
        if current_job().attempt == 1:
            child.kill()
            raise RuntimeError(f"the child ended with {child.wait()}")
        child.kill()
    record_effect("done")


@job("drill.leave_a_child", retry=Constant(0), max_attempts=PLENTY)
def leave_a_child():
    """On the first run, fork a child that inherits all open sockets, then kill the worker."""
    record_effect("begun")
    if not execute("select 1 from effect where what like 'child %%'"):
        child = os.fork()
        if not child:
            signal.alarm(60)
            signal.pause()
            os._exit(0)
        record_effect(f"child {child}")
        os.kill(os.getpid(), signal.SIGKILL)
    record_effect("done")
