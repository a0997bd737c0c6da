"""Poll for a condition instead of sleeping for a fixed time."""

import time
from collections.abc import Callable


def wait_until(is_reached: Callable[[], object], what: str, seconds: float = 60) -> None:
    """Block until the condition is true.

    Raises:
        AssertionError: The condition wasn't true within ``seconds``.
    """
    deadline = time.monotonic() + seconds
    pause = 0.01
    while not is_reached():
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(pause)
        pause = min(pause * 1.05, 0.05)  # Polling competes for CPU with the process under test.
