"""Job handlers. Tests control them by creating files in the working directory."""

import os
import time
from pathlib import Path

from django_pgbroker import Cancel, CircuitBreaker, Constant, Snooze, cron, job


@job("shop.echo", schedule=cron("0 0 29 2 *", tz="UTC", name="declared", arguments={"label": "declared schedule"}))
def echo(label):
    return label


@job("shop.atomic", atomic=True)
def atomic(label):
    return label


@job("shop.suspect")
def suspect(label):
    return label


@job("shop.collect")
def collect(ctx, label):
    return f"{label} of {' and '.join(ctx.results)}"


@job("shop.broken", max_attempts=1, retry=Constant(3600), breaker=CircuitBreaker(failures=100))
def broken(label):
    if not Path("fixed").exists():
        raise ValueError("broken")
    return label


@job("shop.snooze")
def snooze(label):
    if not Path("fixed").exists():
        raise Snooze(3600)
    return label


@job("shop.cancel")
def cancel(label):
    raise Cancel(label)


@job("shop.crash", queue="crash", retry=Constant(0))
def crash(ctx, label):
    """Exit the process during the first attempt. The second attempt returns the stored step."""
    with ctx.step("first") as step:
        if step.is_new:
            step.result = f"{label} since attempt {ctx.attempt}"
    if ctx.attempt == 1:
        os._exit(0)
    return step.result


@job("shop.wait", queue="live")
def wait(ctx, label):
    ctx.progress(1, 2, "waiting")
    with ctx.step("first") as step:
        step.result = label
    while not Path("stop").exists():
        time.sleep(0.02)
    ctx.raise_if_stopped()
    return label
