"""Read and write the steps and cursor of a job, on the handler's connection."""

from django_pgbroker.store.gateway import CallerGateway

#: A job's cursor is stored as a step with this otherwise invalid name, so it is read, fenced and deleted like one.
CURSOR = ""


def find_steps(gateway: CallerGateway, job_id: int) -> dict[str, str]:
    """Map the names of a job's completed steps, and ``CURSOR`` if it has one, to their results as JSON text."""
    return dict(gateway.fetch_guarded("find_steps", {"id": job_id}))


def record_step(gateway: CallerGateway, job_id: int, lease_token: int, name: str, result: str) -> bool:
    """Store a step's result or the cursor as JSON text, inside the handler's transaction if it has one.

    Return ``False`` and write nothing if the claim has ended. An error leaves the handler's transaction usable.
    """
    params = {"id": job_id, "token": lease_token, "name": name, "result": result}
    return bool(gateway.fetch_guarded("record_step", params))


def delete_steps(gateway: CallerGateway, job_id: int) -> int:
    """Delete the steps and the cursor of a locked job that is not running, and return their number."""
    return gateway.execute("delete_steps", {"id": job_id})
