"""Run a program on one broker, and observe it."""

import signal
from collections import Counter

from celery import chain, chord, group

from tests.celery_differential.programs import Call
from tests.maintenance.waiting import wait_until


class Run:
    def __init__(self, site, program):
        self.site, self.app, self.program = site, site.app, program
        self.ids = []

    def start(self):
        tasks = {"early": {}, "late": {"acks_late": True}, "throttled": {"rate_limit": "1/h"}, **self.program.tasks}
        self.app.set_current()
        self.worker = self.site.start(
            f"-P {self.program.pool} -c 2 -Q celery,other --without-mingle --without-gossip",
            CELERY_BROKER_URL=self.app.conf.broker_url,
            CELERY_IMPORTS=["tests.celery_differential.tasks"],
            CELERY_GENERATED_TASKS=tasks,
        )

    def send_all(self):
        wait_until(lambda: self.app.control.ping(limit=1), "the worker listens")
        for name in self.program.commands:
            getattr(self, f"_{name}")()
        for shape, calls in self.program.canvases:
            first, *others = steps = [self._sign(each) for each in calls]
            match shape:
                case "task":
                    first.delay()
                case "link":
                    first.apply_async(link=others[0], link_error=others[1].set(immutable=True))
                case "chord":
                    chord(steps[:-1], steps[-1], app=self.app).delay()
                case _:
                    {"chain": chain, "group": group}[shape](*steps, app=self.app).delay()

    def restart(self):
        self.app.set_current()
        # With gevent, Celery's signal handler usually crashes when it stores the state of a task without acks_late.
        is_single = self.program.pool == "solo" or (self.program.pool, self.program.shutdown) == ("gevent", "cold")
        running = ["late"] if is_single else ["early", "late"]
        for name in running:
            self._begin(name, name)
        if self.program.shutdown == "warm_by_command":
            self.app.control.shutdown()
        else:
            self.worker.send(signal.SIGQUIT if self.program.shutdown == "cold" else signal.SIGTERM)
        wait_until(lambda: "shutdown" in self.worker.output, "the shutdown begins")
        for name in running if self.program.shutdown != "cold" else ():
            self.site.finish(name)
        self.worker.wait()
        self.site.finish("late")
        self._sign(Call("waiting", "early")).delay()
        self.start()

    def stop(self):
        self.worker.send(signal.SIGTERM)
        self.worker.wait()

    def observe(self):
        """Return for each task its state, its result, and how often it ran and called each hook."""
        seen, records = {}, [each.partition(" ") for each in self.site.records]
        for task_id in self.ids:
            meta = self.app.backend.get_task_meta(task_id, cache=False)
            result = meta["result"] if meta["status"] == "SUCCESS" else type(meta["result"]).__name__
            calls = Counter(event for owner, _, event in records if owner == task_id)
            seen[task_id] = {"state": meta["status"], "result": result, **calls}
        return seen

    def _sign(self, call):
        self.ids.append(call.id)
        kwargs = {"script": call.script, "broken_hook": call.broken_hook}
        is_ignored = "ignore_result" in self.program.tasks.get(call.task, {})
        return self.app.signature(call.task, kwargs=kwargs, task_id=call.id, ignore_result=is_ignored, **call.options)

    def _begin(self, task_id, task):
        self._sign(Call(task_id, task, ["block"])).delay()
        self.site.wait_for(f"{task_id} run")
        if self.program.pool == "prefork":
            inspect = self.app.control.inspect(limit=1, timeout=30)
            wait_until(lambda: f"'id': '{task_id}'" in str(inspect.active()), "the main process knows")

    def _command(self, name, *args, **options):
        [reply] = getattr(self.app.control, name)(*args, reply=True, limit=1, timeout=30, **options)
        assert "ok" in reply[self.worker.node]

    def _revoke(self):
        self._command("revoke", "revoked")
        self._sign(Call("revoked", "task0")).delay()

    def _terminate(self):
        self._begin("terminated", "task1")
        self._command("revoke", "terminated", terminate=True, signal="SIGKILL")

    def _rate_limit(self):
        self._command("rate_limit", "throttled", "50/s")
        for number in range(3):
            self._sign(Call(f"throttled{number}", "throttled")).delay()

    def _time_limit(self):
        self._command("time_limit", "task2", soft=600, hard=700)

    def _add_consumer(self):
        self._sign(Call("added", "task3", options={"queue": "default"})).delay()
        self._command("add_consumer", "default")

    def _pool_grow(self):
        self._command("pool_grow", 1)
