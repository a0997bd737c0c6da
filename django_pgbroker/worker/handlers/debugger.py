"""Support for debuggers while ``DEBUG`` is on: give them the terminal, and notice when they pause a thread."""

import re
import subprocess
import sys
import threading
from traceback import walk_stack

from django.conf import settings

#: The functions in which pdb and its derivatives, and pydevd (PyCharm and VS Code), wait for the user.
_WAITING_FUNCTIONS = ("interaction", "do_wait_suspend")
_DEBUGGER_MODULE = re.compile("pdb|pudb|debugger|pydevd")


def is_debugging_allowed() -> bool:
    return bool(settings.DEBUG)


def is_paused() -> bool:
    """Return whether a thread of this process is waiting in a debugger."""
    if not (is_debugging_allowed() and ("bdb" in sys.modules or "pydevd" in sys.modules)):
        return False
    return any(
        frame.f_code.co_name in _WAITING_FUNCTIONS and _DEBUGGER_MODULE.search(frame.f_globals.get("__name__", ""))
        for innermost in sys._current_frames().values()
        for frame, _ in walk_stack(innermost)
    )


def keep_running[T: threading.Thread](thread: T) -> T:
    """Exempt a thread from pydevd, which otherwise pauses all threads at a breakpoint."""
    vars(thread).update(pydev_do_not_trace=True, is_pydev_daemon_thread=True)
    return thread


def subprocess_stdin() -> int | None:
    """Return the ``stdin`` for a process that runs handlers. It needs its own session to read from a terminal."""
    return None if is_debugging_allowed() else subprocess.DEVNULL
