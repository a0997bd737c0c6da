"""With ``QUEUE_DATABASES``, choose the connection for a new job, and forward the job if its queue is elsewhere."""

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ForeignDependency
from django_pgbroker.domain.forwarding import order_key, wrap
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES
from django_pgbroker.domain.workflows.dependencies import Edge, TargetKind
from django_pgbroker.operations.databases import is_same_database, list_open_transactions, open_caller_gateway
from django_pgbroker.operations.enqueue.forwarded_jobs import find_forwarding_job


def choose_connection(job: NewJob) -> str:
    """Return the alias for a job whose caller named none."""
    settings = get_settings()
    target = settings.database_of(job.spec.queue)
    if job.links is not None:
        return choose_workflow_connection(target, "A job with depends_on or key")
    if aliases := list_open_transactions():
        return aliases[0]
    # A job that went straight to its database could overtake one that is still being forwarded.
    return target if order_key(job) is None else settings.database


def choose_workflow_connection(target: str, subject: str) -> str:
    """Return ``target`` for a workflow or signal, which can't be forwarded.

    Raise ``ForeignDependency`` if the caller's transaction is on another database.
    """
    aliases = list_open_transactions() if get_settings().has_several_databases else []
    if aliases and target not in aliases:
        raise ForeignDependency(
            f"{subject} in database {target!r} can't be part of your transaction on {aliases[0]!r}. Enqueue a job "
            f"that creates it, or pass using={target!r} to store it even if your transaction rolls back."
        )
    return target


def can_share_connection(*jobs: NewJob) -> bool:
    """Return whether jobs for several databases can go through ``DATABASE``, so that all or none are stored.

    This is only possible outside a transaction.
    """
    return all(job.using in get_settings().databases for job in jobs) and not list_open_transactions()


def route(job: NewJob, alias: str) -> NewJob:
    """Return the job to store in the database ``alias``: ``job`` itself, or a job that forwards it."""
    target = get_settings().database_of(job.spec.queue, alias)
    is_local = is_same_database(alias, target) or job.spec.job_type in INTERNAL_JOB_TYPES
    if job.links is None:
        return job if is_local else wrap(job, target)
    if not is_local:
        raise ForeignDependency(
            f"Queue {job.spec.queue!r} is in database {target!r}, but this {job.spec.job_type!r} job belongs to a "
            f"workflow in {alias!r}. Dependencies and run groups can't span databases. Use queues of one database, "
            f"and pass using={target!r} to start a workflow there."
        )
    return job._replace(links=job.links._replace(edges=tuple(_locate_parent(edge, alias) for edge in job.links.edges)))


def _locate_parent(edge: Edge, alias: str) -> Edge:
    """Record the database of a parent job. A job must never wait for a forwarding job in place of the real one."""
    if edge.target.kind is not TargetKind.JOB or edge.target.id is None:
        return edge
    settings = get_settings()
    using = edge.using or (settings.database_of_id(edge.target.id) if alias in settings.databases else alias)
    forwarding = find_forwarding_job(open_caller_gateway(using), edge.target.id)
    if forwarding is None:
        return edge._replace(using=using)
    if not is_same_database(alias, forwarding.target):
        return edge._replace(using=forwarding.target)
    job_id = forwarding.find_real_id()
    if job_id is None:
        raise ForeignDependency(
            f"Job {edge.target.id} has not been forwarded to database {alias!r} yet, so no job can depend on it. "
            "Enqueue both jobs with chain(), or enqueue the second from the first."
        )
    return edge._replace(target=edge.target._replace(id=job_id), using=alias)
