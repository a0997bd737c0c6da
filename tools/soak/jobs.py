"""The job mix. Every job has a serial number, which determines its tenant, payload, duration and outcome."""

import random
import time
from typing import Any

from django_pgbroker import Constant, JobContext, job
from django_pgbroker.operations.declared_job import DeclaredJob

TENANTS = [f"tenant{number}" for number in range(50)]

_INCOMPRESSIBLE = random.Random(0).randbytes(25_000).hex()  # noqa: S311

# The divisors below are distinct primes, so the properties are independent of each other and of the tenant.


def always_fails(serial: int) -> bool:
    return serial % 20_011 == 0


def make_arguments(serial: int) -> dict[str, Any]:
    """Return 50 kB for 0.05% of the jobs, 2 kB for 3%, and under 100 bytes for the rest."""
    size = 50_000 if serial % 1999 == 0 else 2000 if serial % 31 == 0 else 50
    return {"serial": serial, "text": _INCOMPRESSIBLE[:size]}


def work(ctx: JobContext, serial: int, text: str) -> None:
    """2% of the jobs take 1 to 7 ms, 2% fail once, and 0.005% become dead letters."""
    if serial % 53 == 0:
        time.sleep((1 + serial % 7) / 1000)
    if always_fails(serial) or (serial % 47 == 0 and ctx.attempt == 1):
        raise RuntimeError("Planned failure.")


def register() -> DeclaredJob[..., None]:
    return job(name="soak.work", retry=Constant(1))(work)
