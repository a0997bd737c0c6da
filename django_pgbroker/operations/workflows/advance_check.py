"""Check a whole workflow before its first write, so that it can be stored without a savepoint."""

from collections.abc import Sequence

from django_pgbroker.conf import get_settings
from django_pgbroker.operations.enqueue.backpressure import list_demands
from django_pgbroker.operations.enqueue.prepare import prepare_job
from django_pgbroker.operations.signatures import Signature
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.run_groups import find_run_group
from django_pgbroker.tenancy import active_scope, choose_tenant


def is_sure_to_be_accepted(gateway: CallerGateway, signatures: Sequence[Signature], names: Sequence[str]) -> bool:
    """Return whether only a database error can stop a workflow of the active tenant. Raise if a job is invalid.

    Quotas, and dependencies outside the workflow, are checked again for each step and may refuse it by then.

    Args:
        signatures: All its jobs, including callbacks.
        names: The names that the caller has given to its run groups.
    """
    settings, alias, tenant = get_settings(), gateway.alias, choose_tenant(None)
    if settings.tenancy and not active_scope.get().includes(tenant):
        return False
    if any(each.using not in (None, alias) for each in signatures):
        return False
    for signature in signatures:
        job = prepare_job(signature.job_type, signature.arguments, signature.options, alias)
        is_local = job.spec.tenant == tenant and settings.database_of(job.spec.queue, alias) == alias
        if job.links or not is_local or any(list_demands([job], settings)):
            return False
    if len(set(names)) < len(names):
        return False
    return all(find_run_group(gateway, tenant=tenant, name=name) is None for name in names)
