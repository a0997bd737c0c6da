"""The tasks of a generated program. They record each run, hook and signal under the task's ID."""

import os
import signal
import sys
import time

from celery import Task, signals
from celery.exceptions import Ignore, Reject
from django.conf import settings

from tests.celery_worker.site.tasks import FOLDER, app, record


class ScriptedTask(Task):
    def hook(self, name, task_id, kwargs):
        record(f"{task_id} {name}")
        if kwargs.get("broken_hook") == name:
            raise ArithmeticError(name)

    def before_start(self, task_id, args, kwargs):
        self.hook("before_start", task_id, kwargs)

    def on_success(self, retval, task_id, args, kwargs):
        self.hook("on_success", task_id, kwargs)

    def on_failure(self, exc, task_id, args, kwargs, einfo):
        self.hook("on_failure", task_id, kwargs)

    def on_retry(self, exc, task_id, args, kwargs, einfo):
        self.hook("on_retry", task_id, kwargs)

    def after_return(self, status, retval, task_id, args, kwargs, *_):
        self.hook("after_return", task_id, kwargs)


#: Long enough for an attempt to store its state before the next one does.
COUNTDOWN = 1


def run(self, *received, script=(), broken_hook=None):  # noqa: PLR0912
    """Do what the script says for this run. After its end, succeed."""
    runs = (FOLDER / "records").read_text().splitlines().count(f"{self.request.id} run")
    record(f"{self.request.id} run")
    match script[runs] if runs < len(script) else "return":
        case "raise":
            raise KeyError("failed")
        case "retry":
            raise self.retry(countdown=COUNTDOWN, exc=OSError("down"))
        case "retry_elsewhere":
            raise self.retry(countdown=COUNTDOWN, queue="other")
        case "retry_quietly":
            self.retry(countdown=COUNTDOWN, throw=False)
            raise Ignore
        case "replace":
            return self.replace(self.si(script=script))
        case "ignore":
            raise Ignore
        case "reject" | "requeue" as action:
            raise Reject("no", requeue=action == "requeue")
        case "unserializable":
            return object()
        case "exit":
            sys.exit(3)
        case "die":
            os.kill(os.getpid(), signal.SIGKILL)
        case "slow":
            time.sleep(1.5)
        case "block":
            while not (FOLDER / self.request.id).exists():
                time.sleep(0.02)
    return [len(received), self.request.retries]


for name, options in settings.CELERY_GENERATED_TASKS.items():
    classes = {key: (KeyError,) for key in ("throws", "autoretry_for") if key in options}
    app.task(name=name, base=ScriptedTask, bind=True, default_retry_delay=COUNTDOWN, **options | classes)(run)


@signals.task_prerun.connect
@signals.task_postrun.connect
@signals.task_success.connect
@signals.task_failure.connect
@signals.task_retry.connect
@signals.task_revoked.connect
def record_signal(signal, sender, task_id=None, request=None, **_):
    if isinstance(sender, ScriptedTask):
        record(f"{task_id or (request or sender.request).id} {signal.name}")
