"""Find the jobs that hold unique, debounce and idempotency keys, to detect duplicates.

This includes jobs that older code stored under another job type name, version or key.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import batched

from django.db import OperationalError
from django.views.decorators.debug import sensitive_variables

from django_pgbroker import telemetry
from django_pgbroker.domain.forwarding import forwarding_target, read_envelope
from django_pgbroker.domain.limits.deduplication import JobKey, hash_request, list_key_texts, write_canonical
from django_pgbroker.domain.payload import FILE_KEY
from django_pgbroker.domain.typed.identity import Distinguish
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.encryption import Cipher
from django_pgbroker.runtime.payloads import load_key_arguments
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_queries import split_jobs
from django_pgbroker.store.limits.deduplication import (
    Holder,
    StoredCall,
    find_abandoned,
    find_holders,
    find_older_jobs,
    find_stored_calls,
    lock_keys,
    take_keys,
)

_UPDATE_BATCH = 500
#: An open transaction that is enqueueing a duplicate must not keep a worker from starting.
_LOCK_TIMEOUT_MILLISECONDS = 2_000


def describe_request(
    job_type: JobType, arguments: Mapping[str, object] | None, group_id: int | None, tenant: str
) -> list[tuple[str, ...]]:
    """Return the values that must match when an idempotency key is reused.

    The first item is their current form, and the others are the forms that older code stored. ``arguments=None`` allows
    any arguments.
    """
    texts, endings = [""], [tuple[str, ...]()]
    if arguments is not None:
        public = {name: value for name, value in arguments.items() if name not in job_type.sensitive}
        # A value and its string form count as the same argument.
        text = write_canonical(public, job_type.signature, job_type.types, Distinguish.CLASSES)
        texts = list_key_texts(text, None, public, job_type.signature)
        if job_type.sensitive:  # Releases before 0.7.0 left these arguments out.
            endings = [*((digest,) for digest in _sign_secrets(job_type, arguments, tenant)), ()]
    return [(name, text, str(group_id), *ending) for name in job_type.names for text in texts for ending in endings]


@sensitive_variables()
def _sign_secrets(job_type: JobType, arguments: Mapping[str, object], tenant: str) -> list[str]:
    """The request is stored as a plain hash, from which a short secret could be guessed."""
    secrets = {name: value for name, value in arguments.items() if name in job_type.sensitive}
    text = write_canonical(secrets, job_type.signature, job_type.types, Distinguish.CLASSES)
    return [""] if text == "{}" else Cipher(tenant).sign(text)


def is_same_request(gateway: CallerGateway, key: JobKey, tenant: str, holder: Holder) -> bool:
    """Return whether a call repeats the one that took its idempotency key."""
    if holder.request == key.request:
        return True
    call = find_stored_calls(gateway, [holder.job_id]).get(holder.job_id)
    if call is None:
        return holder.request in key.former
    if forwarding_target(call.job_type):
        envelope = read_envelope(call.headers)
        call = call._replace(job_type=envelope.get("job_type", ""), version=envelope.get("version", 1))
    if (known := registry.find(call.job_type)) is None:
        return False
    forms = (None, load_key_arguments(known, call.arguments, call.version, tenant, decrypt=True))
    requests = [list(map(hash_request, describe_request(known, each, call.run_group_id, tenant))) for each in forms]
    if any(key.request == each[0] for each in requests):
        return True
    # After an edit or a replacement, the job no longer has the arguments of that call, so only the hashes are left.
    return holder.request in key.former and not any(holder.request in each for each in requests)


def lock_and_find_holders(gateway: CallerGateway, keys: Iterable[tuple[JobKey, str]]) -> dict[str, Holder]:
    """Lock keys, each given with its tenant, and return the holders of those that are held."""
    by_id = {key.id: (key, tenant) for key, tenant in keys}
    holders = _without_abandoned(gateway, lock_keys(gateway, by_id))
    return holders | find_former_holders(gateway, (each for name, each in by_id.items() if name not in holders))


def find_former_holders(gateway: CallerGateway, keys: Iterable[tuple[JobKey, str]]) -> dict[str, Holder]:
    """Return the jobs that hold these unique or debounce keys under one of their former IDs."""
    wanted = {former: (key, tenant) for key, tenant in keys if key.request is None for former in key.former}
    found = _without_abandoned(gateway, find_holders(gateway, wanted)) if wanted else {}
    calls = find_stored_calls(gateway, {holder.job_id for holder in found.values()})
    # A job that was deleted within its period cannot be compared, and counts as the same.
    return {
        wanted[former][0].id: holder
        for former, holder in sorted(found.items(), key=lambda item: item[1].job_id)
        if holder.job_id not in calls or has_key(calls[holder.job_id], *wanted[former])
    }


def _without_abandoned(gateway: CallerGateway, holders: dict[str, Holder]) -> dict[str, Holder]:
    in_period = {name: each.job_id for name, each in holders.items() if each.request is None and each.held_for > 0}
    abandoned = find_abandoned(gateway, in_period.values())
    return {name: each for name, each in holders.items() if in_period.get(name) not in abandoned}


def compute_key(job_type: JobType, tenant: str, arguments: str, version: int) -> JobKey:
    """Return the unique or debounce key that the current code gives a job with this JSON text."""
    assert job_type.deduplication is not None
    return job_type.deduplication.key_of(tenant, load_key_arguments(job_type, arguments, version, tenant))


def has_key(call: StoredCall, key: JobKey, tenant: str) -> bool:
    """Return whether the current code would give a stored job this unique or debounce key."""
    known = registry.find(call.job_type)
    if known is None or known.deduplication is None:
        return False
    return compute_key(known, tenant, call.arguments, call.version).id == key.id


def update_older_keys(gateway: CallerGateway, job_type: JobType) -> None:
    """Give the unfinished jobs of older versions the keys of their upcast arguments, unless a duplicate has them."""
    for jobs in batched(find_older_jobs(gateway, job_type.names, job_type.version), _UPDATE_BATCH):
        by_id = {job_id: (tenant, age) for job_id, tenant, age in jobs}
        wanted: dict[str, tuple[JobKey, int, str]] = {}
        for job_id, call in _read_calls(gateway, [*by_id]):
            tenant, age = by_id[job_id]
            # A storage outage must not keep a worker from starting.
            if call and FILE_KEY not in call.arguments:
                key = compute_key(job_type, tenant, call.arguments, call.version)
                period = max(key.rule.period - age, 0)
                key = key.find_kept(period) if key.id in wanted else key._replace(rule=key.rule._replace(period=period))
                wanted.setdefault(key.id, (key, job_id, tenant))
        try:
            _take_unless_held(gateway, wanted)
        except OperationalError as error:
            message = f"Could not update the keys of older {job_type.name} jobs, so they may be enqueued again: {error}"
            telemetry.warning("keys.not_updated", message)
            return


def _read_calls(gateway: CallerGateway, ids: Sequence[int]) -> Iterator[tuple[int, StoredCall | None]]:
    """Yield each ID with its job, if that still exists."""
    for batch in split_jobs(gateway, ids):
        calls = find_stored_calls(gateway, batch)
        yield from ((job_id, calls.get(job_id)) for job_id in batch)


def _take_unless_held(gateway: CallerGateway, wanted: dict[str, tuple[JobKey, int, str]]) -> None:
    held = find_holders(gateway, wanted)
    if not (
        missing := [name for name, (_, job_id, _) in wanted.items() if name not in held or held[name][0] != job_id]
    ):
        return
    with gateway.all_or_nothing(_LOCK_TIMEOUT_MILLISECONDS):
        holders = _without_abandoned(gateway, lock_keys(gateway, missing))
        calls = _read_calls(gateway, [holder.job_id for holder in holders.values()])
        for name, (_, call) in zip(holders, calls, strict=True):
            key, _, tenant = wanted[name]
            if call is None or has_key(call, key, tenant):
                missing.remove(name)
        take_keys(gateway, [wanted[name] for name in missing])
