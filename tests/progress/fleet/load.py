"""``python -m fleet.load SEED`` enqueues mixed jobs until the file ``stop`` exists. Without a seed, it enqueues one."""

import random
import sys
import time
from importlib import import_module
from pathlib import Path

import django


def main(seed=None):
    django.setup()
    jobs, draw = import_module("fleet.jobs"), random.Random(seed)
    jobs.charge.enqueue(0)
    plain = (jobs.limited, jobs.report, jobs.notify, jobs.query, jobs.fetch, jobs.charge)
    senders = [*(each.enqueue for each in plain), jobs.task.delay, jobs.late_task.delay]
    while seed and not Path("stop").exists():
        for _ in range(40 if draw.random() < 0.01 else 1):
            draw.choice(senders)(draw.expovariate(10))
        if draw.random() < 0.01:
            jobs.tick.using(depends_on=[jobs.tick.enqueue(30)]).enqueue()
        time.sleep(draw.expovariate(4))


if __name__ == "__main__":
    main(*sys.argv[1:])
