"""The JSON of a job's dependencies, and the command to run next for each."""

from shlex import quote
from typing import Any

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.edges import Edge, Standing, describe_wanted
from django_pgbroker.operations.workflows.dependency_overview import JobDependencies

_FAILED = frozenset({JobState.DEAD, JobState.CANCELLED, JobState.EXPIRED})


def encode_dependencies(found: JobDependencies) -> dict[str, Any]:
    """Return the documented JSON keys for a job's dependencies and dependents."""
    return {
        "waits_for": [
            {**_encode(edge), **_encode_parent(edge, found), "next_step": next_step(edge, found)}
            for edge in found.waits_for
        ],
        "waited_for_by": [{**_encode(edge), **_encode_child(edge, found)} for edge in found.waited_for_by],
    }


def name_parent(edge: Edge, found: JobDependencies) -> str:
    """Return the name of a dependency, such as ``load (job 7)``, ``group daily (#3), failed`` or ``signal paid``."""
    if edge.depends_on_job_id is not None:
        label = found.labels.get(edge.depends_on_job_id)
        name = (label.name or label.key) if label else None
        return f"{name} (job {edge.depends_on_job_id})" if name else f"job {edge.depends_on_job_id}"
    if edge.depends_on_group_id is not None:
        group = found.groups.get(edge.depends_on_group_id)
        name = f"group {group.name} (#{group.id})" if group else f"group #{edge.depends_on_group_id}"
        return name if edge.callback is None else f"{name}, {edge.callback.name.lower()}"
    return f"signal {edge.signal}" if edge.signal is not None else describe_wanted(edge.wanted or {})


def next_step(edge: Edge, found: JobDependencies) -> str | None:
    """Return the command to suggest for a dependency that is blocking a job or has cancelled it."""
    if edge.standing in {Standing.SATISFIED, Standing.RELEASED}:
        return None
    if edge.standing is Standing.WAITING and edge.signal is not None and edge.sent_at is None:
        return f"manage.py pgbroker_signals send {quote(edge.signal)}"
    if edge.depends_on_job_id is not None:
        label = found.labels.get(edge.depends_on_job_id)
        if label is not None and label.state in _FAILED:
            retried = found.retries.get(label.id)
            return f"manage.py pgbroker_jobs {f'retry {retried}' if retried else f'show {label.id}'}"
        if label is not None and label.state is JobState.BLOCKED and edge.standing is Standing.WAITING:
            return f"manage.py pgbroker_jobs show {edge.depends_on_job_id}"
    if edge.depends_on_group_id is not None and edge.standing is not Standing.NOT_MET:
        return f"manage.py pgbroker_groups show '#{edge.depends_on_group_id}'"
    return f"manage.py pgbroker_jobs release {edge.job_id}" if edge.standing is Standing.HELD else None


def _state_of_parent(edge: Edge, found: JobDependencies) -> str:
    if edge.depends_on_job_id is not None:
        label = found.labels.get(edge.depends_on_job_id)
        return label.state.label if label else "gone"
    if edge.depends_on_group_id is not None:
        group = found.groups.get(edge.depends_on_group_id)
        return group.state.label if group else "gone"
    if edge.signal is not None:
        return "sent" if edge.sent_at else "not sent"
    return "not enqueued"


def _encode(edge: Edge) -> dict[str, Any]:
    return {
        "standing": edge.standing.value,
        "on_failure": edge.on_failure.label,
        "deadline_at": edge.deadline_at,
        "reason": edge.reason,
    }


def _encode_parent(edge: Edge, found: JobDependencies) -> dict[str, Any]:
    return {
        "job": edge.depends_on_job_id,
        "group": edge.depends_on_group_id,
        "signal": edge.signal,
        "reference": describe_wanted(edge.wanted) if edge.wanted is not None else None,
        "name": name_parent(edge, found),
        "state": _state_of_parent(edge, found),
        "callback": edge.callback.name.lower() if edge.callback else None,
    }


def _encode_child(edge: Edge, found: JobDependencies) -> dict[str, Any]:
    label = found.labels.get(edge.job_id)
    return {
        "job": edge.job_id,
        "name": (label.name or label.key) if label else None,
        "type": label.job_type if label else None,
        "state": label.state.label if label else None,
    }
