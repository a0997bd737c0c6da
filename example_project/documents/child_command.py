"""Run a ``manage.py`` command that exits when its parent does, even if the parent is killed.

The parent, in children.py, holds the other end of standard input and never writes to it. End of file means that the
parent has exited or wants the command to stop.
"""

import os
import signal
import sys
import threading
import time

from django.core.management import execute_from_command_line

#: How long running work may take to finish before the process is forced to exit.
DRAIN_SECONDS = 10


def end_with_parent() -> None:
    """Wait for the end of standard input, then send SIGTERM to this process, and finally force it to exit."""
    # Avoid sys.stdin, because a daemon thread that holds its lock causes a fatal error at interpreter shutdown.
    while os.read(0, 1):
        pass
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(DRAIN_SECONDS)
    os._exit(1)


if __name__ == "__main__":
    threading.Thread(target=end_with_parent, daemon=True).start()
    execute_from_command_line(["manage.py", *sys.argv[1:]])
