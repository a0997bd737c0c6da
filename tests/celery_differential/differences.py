"""Compare two runs. The only allowed differences are those that docs/start/celery.md lists."""


def list_unexplained(program, ours, theirs):
    calls = {call.id: (call, program.tasks[call.task]) for _, calls in program.canvases for call in calls}
    expected = {**theirs, **{name: ours[name] for name in _list_abandoned(program)}}
    if program.shutdown == "cold" and "early" in theirs:  # On Redis, a killed task never gets a final state.
        expected["early"] = {**theirs["early"], "state": "FAILURE", "result": "WorkerLostError", "task_failure": 1}
    if (program.pool, program.shutdown) == ("gevent", "cold") and "late" in theirs:  # Redis loses it.
        expected["late"] = {**ours["late"], "state": "SUCCESS", "run": 2}
    return [
        f"{program.pool} {calls.get(name, name)}: {_subtract(seen, expected[name])} instead of "
        f"{_subtract(expected[name], seen)}"
        for name, seen in ours.items()
        if seen != expected[name]
    ]


def _subtract(first, second):
    return {key: value for key, value in first.items() if second.get(key) != value}


def _list_abandoned(program):
    """On Redis, threads and greenlets report nothing if a task exits or its on_failure raises."""
    for _, calls in program.canvases if program.pool != "prefork" else ():
        for call in calls:
            if "exit" in call.script or (call.broken_hook == "on_failure" and "acks_late" in program.tasks[call.task]):
                yield from (each.id for each in calls)
