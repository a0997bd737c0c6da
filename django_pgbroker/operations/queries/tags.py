"""Find jobs by tag."""

from asgiref.sync import sync_to_async

from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.names import check_tenant_name
from django_pgbroker.domain.options import Tag, read_tag
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import MAX_ID, read_integer
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.store.errors import wrapping_database_errors
from django_pgbroker.store.job_queries import find_job_summaries
from django_pgbroker.store.tags import find_tagged_jobs
from django_pgbroker.tenancy import current_tenant


def jobs_for(
    tag: Tag, *, limit: int | None = None, tenant: str | None = None, using: str | None = None
) -> list[JobHandle]:
    """Return the handles of the jobs with a tag, in any state, newest first.

    Args:
        tag: A model instance or a string, as passed in `tags`.
        limit: The maximum number of jobs. By default, all are returned.
        tenant: Return only this tenant's jobs. Defaults to the active tenant, if any.
        using: The database alias. By default, all databases that store jobs are searched.

    Raises:
        InvalidOption: The tag or the limit is invalid.
        BrokerDatabaseError: A database error occurred.

    Examples:
        ```python
        send_receipt.using(tags=[order]).enqueue(order_id=order.pk)

        for handle in jobs_for(order):
            print(handle.id, handle.status())
        ```
    """
    text = read_tag(tag)
    limit = None if limit is None else read_integer("limit", limit, 0, MAX_ID)
    tenant = current_tenant() if tenant is None else check_tenant_name(tenant)
    with wrapping_database_errors(f"find the jobs tagged {text!r}"):
        if get_settings().has_several_databases and not using:
            return _find_in_all_databases(text, tenant, limit)
        gateway = open_caller_gateway(using or current_database())
        return [JobHandle(job_id, gateway.alias) for job_id in find_tagged_jobs(gateway, text, tenant, limit)]


def _find_in_all_databases(tag: str, tenant: str | None, limit: int | None) -> list[JobHandle]:
    found = [
        (job.created_at, job.id, gateway.alias)
        for gateway in map(open_caller_gateway, get_settings().databases)
        for job in find_job_summaries(gateway, find_tagged_jobs(gateway, tag, tenant, limit))
        # The job that it created has the same tags.
        if not (job.state is JobState.COMPLETED and forwarding_target(job.job_type))
    ]
    return [JobHandle(job_id, alias) for _, job_id, alias in sorted(found, reverse=True)[:limit]]


async def ajobs_for(
    tag: Tag, *, limit: int | None = None, tenant: str | None = None, using: str | None = None
) -> list[JobHandle]:
    """Async version of `jobs_for()`."""
    return await sync_to_async(jobs_for)(tag, limit=limit, tenant=tenant, using=using)
