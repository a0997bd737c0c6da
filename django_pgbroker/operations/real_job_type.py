"""Find the job type that declares which of a stored job's arguments are sensitive."""

from django_pgbroker.domain.forwarding import forwarding_target, read_envelope
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_history import find_job_history


def find_real_type(gateway: CallerGateway, job_id: int, job_type: str) -> str:
    """Return ``job_type``, or for a forwarding job, the type of the job that it creates."""
    history = find_job_history(gateway, job_id) if forwarding_target(job_type) else None
    return str(read_envelope(history.headers).get("job_type", job_type)) if history else job_type
