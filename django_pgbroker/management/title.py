"""Set the process title that ``ps`` shows."""

try:
    from setproctitle import setproctitle
except ImportError:
    setproctitle = None


def set_title(title: str) -> None:
    """Set the title that ``ps`` shows, if ``setproctitle`` is installed."""
    if setproctitle:
        setproctitle(title)
