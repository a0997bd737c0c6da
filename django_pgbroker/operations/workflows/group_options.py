"""Validate the options of a run group."""

from django_pgbroker.domain.errors import (
    ForeignDependency,
    InvalidOption,
    show_value,
)
from django_pgbroker.domain.validation import (
    read_handle_id,
    read_required_text,
    read_text,
)
from django_pgbroker.domain.workflows.completion import Completion, read_completion
from django_pgbroker.domain.workflows.dependency_states import Callback
from django_pgbroker.domain.workflows.plan import GroupSpec
from django_pgbroker.operations.databases import is_same_database
from django_pgbroker.operations.signatures import Signature, reject_deduplication, show_step
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.runtime.running_job import resolve_created_by
from django_pgbroker.tenancy import choose_tenant


def read_group(  # noqa: PLR0917
    name: str,
    completion: str | Completion = "all",
    parent: RunGroupHandle | None = None,
    fails_when_empty: bool = False,
    tenant: str | None = None,
    created_by: str | None = None,
) -> GroupSpec:
    """Validate the arguments of ``run_group()``, or raise ``InvalidOption`` or ``InvalidName``."""
    if parent is not None and not isinstance(parent, RunGroupHandle):
        raise InvalidOption(f"parent must be a RunGroupHandle, got {show_value(parent)}.")
    if tenant is None and parent:
        tenant = parent.tenant
    return GroupSpec(
        tenant=choose_tenant(tenant),
        name=read_required_text("The run group name", name),
        completion=read_completion(completion),
        fails_when_empty=bool(fails_when_empty),
        parent_id=read_handle_id("Run group", parent.id) if parent else None,
        created_by=resolve_created_by(read_text("created_by", created_by)),
    )


def read_callbacks(
    on_completed: Signature | None = None, on_failed: Signature | None = None, on_ended: Signature | None = None
) -> dict[Callback, Signature]:
    """Validate a run group's callbacks, and return those that are set."""
    callbacks = {Callback.COMPLETED: on_completed, Callback.FAILED: on_failed, Callback.ENDED: on_ended}
    for outcome, signature in callbacks.items():
        option = f"on_{outcome.name.lower()}"
        if signature is None:
            continue
        if not isinstance(signature, Signature):
            raise InvalidOption(f"{option} must be a signature, such as handler.s(...), got {show_step(signature)}.")
        reject_deduplication(signature, f"the {option} callback")
        if signature.options.group is not None:
            raise InvalidOption(
                f"{option} is a callback and cannot be a member of a run group. Remove group= from its options."
            )
    return {outcome: signature for outcome, signature in callbacks.items() if signature is not None}


def check_same_database(alias: str, parent: RunGroupHandle) -> None:
    """Raise ``ForeignDependency`` unless a run group in the database ``alias`` can be nested in ``parent``."""
    if not is_same_database(alias, parent.using):
        raise ForeignDependency(
            f"The run group would be stored in database {alias!r}, but its parent {parent.name!r} is in "
            f"{parent.using!r}. Keep both in the same database."
        )
