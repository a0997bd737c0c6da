"""Generate Celery programs from a seed."""

import random
from dataclasses import dataclass, field

POOLS = ("prefork", "threads", "gevent", "solo")

OPTIONS = {
    "acks_late": True, "reject_on_worker_lost": True, "acks_on_failure_or_timeout": False, "ignore_result": True,
    "store_errors_even_if_ignored": True, "track_started": True, "throws": True, "autoretry_for": True,
    "max_retries": 1, "rate_limit": "20/s",
}  # fmt: skip
ACTIONS = (
    "return", "raise", "raise", "retry", "retry", "retry_elsewhere", "retry_quietly", "replace", "ignore", "reject",
    "requeue", "unserializable", "exit", "die", "overrun",
)  # fmt: skip
CALL_OPTIONS = {"countdown": 0.2, "priority": 5, "queue": "other", "compression": "zlib", "expires": -1}
HOOKS = ("before_start", "on_success", "on_failure", "on_retry", "after_return")
SHAPES = {"task": 1, "link": 3, "chain": 3, "group": 2, "chord": 3}


@dataclass
class Call:
    id: str
    task: str
    script: list[str] = field(default_factory=list)
    broken_hook: str | None = None
    options: dict = field(default_factory=dict)


@dataclass
class Program:
    """A worker gets the ``commands``, runs the ``canvases``, and is then replaced while it runs two more tasks."""

    pool: str
    tasks: dict[str, dict]
    canvases: list[tuple[str, list[Call]]]
    commands: list[str] = field(default_factory=list)
    shutdown: str | None = None


def generate(seed):
    draw, pool = random.Random(seed), POOLS[seed % len(POOLS)]
    tasks = {f"task{number}": _pick(draw, OPTIONS, 0.3) for number in range(6)}
    can_kill = pool in ("prefork", "gevent")
    shutdown = draw.choice(["warm", "warm_by_command", "cold", "cold"] if can_kill else ["warm"])
    fatal = [] if pool == "prefork" else ["die"]
    if pool == "solo" or (pool, shutdown) == ("gevent", "cold"):
        fatal += ["exit", "on_failure"]  # After these, the worker on Redis crashes.
    shapes = draw.choices(list(SHAPES), (6, 1, 1, 1, 1), k=14)
    canvases = [
        (shape, [_make_call(draw, f"{shape}{number}.{index}", pool, tasks, fatal) for index in range(SHAPES[shape])])
        for number, shape in enumerate(shapes)
    ]
    commands = ["revoke", "rate_limit", "time_limit", "add_consumer", *(["terminate", "pool_grow"] if can_kill else [])]
    return Program(pool, tasks, canvases, draw.sample(commands, 3), shutdown)


def _pick(draw, options, share):
    return {name: value for name, value in options.items() if draw.random() < share}


def _make_call(draw, name, pool, tasks, fatal):
    actions = [each for each in ACTIONS if each not in fatal]
    script = draw.choices(actions, k=draw.choice((1, 2) if name.startswith("task") else (0, 0, 1)))
    hook = draw.choice([each for each in HOOKS if each not in fatal]) if draw.random() < 0.25 else None
    call = Call(name, draw.choice(list(tasks)), script, hook, _pick(draw, CALL_OPTIONS, 0.08))
    if "overrun" in script:
        limit = draw.choice(["time_limit", "soft_time_limit"])
        is_enforced = "replace" not in script and (pool == "prefork" or (pool, limit) == ("gevent", "time_limit"))
        call.script = [("block" if is_enforced else "slow") if each == "overrun" else each for each in script]
        # Celery would report a dead child as a timeout or as lost, whichever it notices first.
        call.script = ["raise" if each in ("die", "exit") else each for each in call.script]
        call.options[limit] = 1
    return call
