"""The ``--health-port`` option of the worker, scheduler and reaper."""

from argparse import ArgumentParser
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from django.core.management.base import CommandError, OutputWrapper

from django_pgbroker.metrics.exporter import Exporter
from django_pgbroker.worker.health import Health, HealthServer, require_address

_MAX_PORT = 65_535


class HealthAddress(NamedTuple):
    """The address of the health server. Port 0 means any free port."""

    host: str
    port: int

    def require(self, processes: int) -> None:
        """Raise ``CommandError`` unless a consecutive port is available for each process."""
        if self.port + processes - 1 > _MAX_PORT:
            raise CommandError(
                f"--health-port {self.port} with --processes {processes} needs ports up to "
                f"{self.port + processes - 1}, but the highest port is {_MAX_PORT}. Choose a lower port."
            )
        for port in range(self.port, self.port + processes) if self.port else ():
            with _reporting_bind_errors(self.host, port):
                require_address(self.host, port)


def add_health_arguments(parser: ArgumentParser, note: str = "") -> None:
    parser.add_argument(
        "--health-port",
        type=int,
        metavar="PORT",
        help=f"Serve /livez, /readyz, /metrics and /backlog over HTTP on this port.{note} Use 0 for any free port.",
    )
    parser.add_argument(
        "--health-host",
        default="127.0.0.1",
        metavar="HOST",
        help="Serve health checks on this address. Defaults to 127.0.0.1.",
    )


def read_health_address(
    number: int, *, health_port: int | None, health_host: str, **_options: Any
) -> HealthAddress | None:
    """Return the address for process ``number``, counting from 1, or ``None`` without ``--health-port``."""
    if health_port is None:
        return None
    port = health_port + number - 1 if health_port else 0
    if not 0 <= port <= _MAX_PORT:
        raise CommandError(f"--health-port must be between 0 and {_MAX_PORT}, got {port}.")
    return HealthAddress(health_host, port)


@contextmanager
def serving_health(
    address: HealthAddress | None, health: Health, exporter: Exporter, stdout: OutputWrapper
) -> Iterator[None]:
    """Run the health server during the block, if there is an address. Raise ``CommandError`` if the port is taken."""
    if address is None:
        yield
        return
    with _reporting_bind_errors(*address):
        server = HealthServer(health, *address, {"/metrics": exporter.metrics, "/backlog": exporter.backlog})
    server.start()
    host = f"[{address.host}]" if ":" in address.host else address.host
    stdout.write(f"pgbroker health: http://{host}:{server.port}/livez and /readyz (also /metrics and /backlog)")
    stdout.flush()
    try:
        yield
    finally:
        server.stop()
        exporter.close()


@contextmanager
def _reporting_bind_errors(host: str, port: int) -> Iterator[None]:
    try:
        yield
    except (OSError, OverflowError) as error:
        raise CommandError(
            f"--health-port: Cannot listen on {host} port {port} ({getattr(error, 'strerror', None) or error}). "
            "Choose another port."
        ) from error
