"""List, mute and annotate error groups."""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from django.apps import apps
from django.db.models import Exists, Func, OuterRef, Q, QuerySet

from django_pgbroker.conf import current_database
from django_pgbroker.domain import actions
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import MAX_NOTE_LENGTH
from django_pgbroker.domain.errors import ErrorGroupNotFound, InvalidOption, show_value
from django_pgbroker.domain.failures.error_filter import EVERY_ERROR, ErrorFilter
from django_pgbroker.domain.timestamps import from_microseconds, to_microseconds
from django_pgbroker.domain.validation import read_fingerprint, write_fingerprint
from django_pgbroker.operations.actions.job_selection import check_names
from django_pgbroker.operations.actions.runner import performing
from django_pgbroker.operations.actors import Actor, ActorLike, read_actor
from django_pgbroker.operations.databases import check_alias, open_caller_gateway
from django_pgbroker.operations.pages import WINDOW_ROWS, Page
from django_pgbroker.runtime.db.notifier import notify_breakers_on_commit
from django_pgbroker.store.failures import error_groups
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.tenancy import is_limited

#: The maximum numbers of members and dead letters that are read for one group.
SHOWN_MEMBERS = 50
SHOWN_DEAD_LETTERS = 10

#: A group's tenants and job types are counted among at most this many members.
COUNTED_MEMBERS = 1_000

#: A group with fewer dead letters shows their current number, because the stored one needs maintenance to run.
_COUNTED_DEAD_LETTERS = 1_000


@dataclass(frozen=True, slots=True)
class ErrorDetail:
    """Details of an error group, as returned by `find_error()`.

    Attributes:
        group: The `ErrorGroup` instance.
        members: Up to 50 `ErrorGroupMember` instances, one per tenant, queue and job type, most frequent first.
        dead_letters: The 10 newest `DeadLetter` instances with this error.
        unfinished: The number of waiting and running jobs whose latest failed attempt had this error. Each member has
            its share as `unfinished_count`.
        is_unfinished_exact: `False` if there may be more, because there were too many jobs to check them all.
    """

    group: Any
    members: tuple[Any, ...]
    dead_letters: tuple[Any, ...]
    unfinished: int = 0
    is_unfinished_exact: bool = True


def list_errors(
    chosen: ErrorFilter = EVERY_ERROR, *, before: str | None = None, limit: int = 100, using: str | None = None
) -> Page:
    """Return one page of error groups, most recently seen first.

    A filtered page scans a limited number of groups, so it can be short or empty even if more groups match. Keep paging
    until `next_before` is `None`. A group that occurs again while you page moves to the first page.

    Args:
        chosen: The groups to include. Defaults to all groups.
        before: The `next_before` value of the previous page.
        limit: The maximum number of groups on the page.
        using: The database alias. Defaults to the `DATABASE` setting.

    Returns:
        A page with `rows` and `next_before`. Each row is an `ErrorGroup` with `tenant_count` and `job_type_count`.
            These are lower bounds if the error has over 1,000 combinations of tenant, queue and job type.

    Raises:
        UnknownQueue: The filter's queue does not exist.
        UnknownJobType: The filter's job type does not exist.
        InvalidOption: The filter's tenant does not exist, or `before` is invalid.
    """
    database = using or current_database()
    check_names(open_caller_gateway(database), chosen.as_job_filter())
    all_groups = _groups(database)
    if chosen.dead:
        all_groups = all_groups.filter(dead_count__gt=0)
    if before is not None:
        all_groups = all_groups.filter(_after_position(before))
    matching = _apply_filter(all_groups, chosen, database)
    window_end = None
    if chosen.is_narrow:
        window_last = all_groups.values_list("last_seen_at", flat=True)[WINDOW_ROWS - 1 : WINDOW_ROWS]
        window_end = next(iter(window_last), None)
        matching = matching if window_end is None else matching.filter(last_seen_at__gte=window_end)
    rows = list(matching[: limit + 1])
    _count_members(rows[:limit], database)
    if len(rows) > limit:
        return Page(tuple(rows[:limit]), _write_position(rows[limit - 1].last_seen_at, rows[limit - 1].fingerprint))
    return Page(tuple(rows), None if window_end is None else _write_position(window_end, 0))


def find_error(fingerprint: int | str, *, using: str | None = None) -> ErrorDetail:
    """Return the details of an error group.

    Args:
        fingerprint: The error group's fingerprint, as 16 hexadecimal digits or an integer.
        using: The database alias. Defaults to the `DATABASE` setting.

    Returns:
        An object with the `group`, its `members` (counts per tenant, queue and job type), its newest `dead_letters`,
            and the number of `unfinished` jobs whose latest failed attempt had this error.

    Raises:
        InvalidOption: The fingerprint is malformed.
        ErrorGroupNotFound: No error group has this fingerprint.
    """
    number = read_fingerprint(fingerprint)
    database = check_alias(using or current_database())
    group = _groups(database, deferred=()).filter(pk=number).first()
    if group is None:
        raise ErrorGroupNotFound(_describe_missing(number, database))
    _count_members([group], database)
    members = _all_rows("ErrorGroupMember", database).filter(fingerprint=number)
    dead_letters: Any = _all_rows("DeadLetter", database)
    dead = (
        dead_letters.with_fingerprint(number)
        .order_by("-fingerprint", "-pk")
        .defer("arguments", "headers", "result", "progress")
    )
    names = ("tenant", "queue", "job_type")
    shown = tuple(members.prefetch_related(*names).order_by("-seen_count", "pk")[:SHOWN_MEMBERS])
    newest = tuple(dead.select_related(*names).annotate(read_at=_clock())[:SHOWN_DEAD_LETTERS])
    failing = error_groups.count_failing_jobs(open_caller_gateway(database), number)
    for each in shown:
        each.unfinished_count = failing.by_member[each.tenant.name, each.queue_id, each.job_type_id]
    if not is_limited():  # The count would read past the dead letters of other tenants.
        _recount_dead_letters(group, shown, dead)
    return ErrorDetail(group, shown, newest, failing.by_error[number], failing.is_exact)


def _recount_dead_letters(group: Any, members: Iterable[Any], dead: QuerySet[Any, Any]) -> None:
    counts = Counter(dead.values_list("tenant_id", "queue_id", "job_type_id")[:_COUNTED_DEAD_LETTERS])
    if counts.total() < _COUNTED_DEAD_LETTERS:
        group.dead_count = counts.total()
        for each in members:
            each.dead_count = counts[each.tenant_id, each.queue_id, each.job_type_id]


def mute_error(
    fingerprint: int | str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
) -> bool:
    """Mute an error group, so that its dead letters are logged at a lower level.

    The errors are still counted, stored and shown. Workers apply the change within one heartbeat. Muting a group again
    replaces the reason.

    Args:
        fingerprint: The error group's fingerprint, as 16 hexadecimal digits or an integer.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.

    Returns:
        `False` if the group was already muted with this reason, otherwise `True`.

    Raises:
        ErrorGroupNotFound: No error group has this fingerprint.
        InvalidOption: An argument is invalid.
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred. Nothing was changed.
    """

    def change(gateway: CallerGateway, number: int, requester: Actor) -> bool:
        is_changed = error_groups.mute_error(gateway, number, requester.name, requester.source, requester.reason)
        notify_breakers_on_commit(gateway)
        return is_changed

    return _change(actions.MUTE_ERROR, change, fingerprint, read_actor(actor, source, reason), using)


def unmute_error(
    fingerprint: int | str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
) -> bool:
    """Unmute an error group and return whether anything changed.

    Arguments and exceptions are the same as for `mute_error()`.
    """

    def change(gateway: CallerGateway, number: int, requester: Actor) -> bool:
        is_changed = error_groups.unmute_error(gateway, number, requester.name, requester.source, requester.reason)
        notify_breakers_on_commit(gateway)
        return is_changed

    return _change(actions.UNMUTE_ERROR, change, fingerprint, read_actor(actor, source, reason), using)


def note_error(
    fingerprint: int | str,
    note: str,
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
) -> bool:
    """Set the note on an error group and return whether anything changed.

    A group with a note is never deleted automatically. Exceptions are the same as for `mute_error()`.

    Args:
        fingerprint: The error group's fingerprint, as 16 hexadecimal digits or an integer.
        note: The new note, up to 2,000 characters. It may span several lines. An empty string removes the note.
        actor: A Django user, whose permissions are checked, or a trusted name to record in the audit log.
        reason: The reason to record in the audit log, up to 200 characters.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        using: The database alias. Defaults to the `DATABASE` setting.
    """
    text = read_note(note)

    def change(gateway: CallerGateway, number: int, requester: Actor) -> bool:
        return error_groups.note_error(gateway, number, text, requester.name, requester.source, requester.reason)

    return _change(actions.NOTE_ERROR, change, fingerprint, read_actor(actor, source, reason), using)


def read_note(note: object) -> str | None:
    """Validate and normalize a note. Return ``None`` if it is empty."""
    text = "\n".join(line.rstrip() for line in note.strip().splitlines()) if isinstance(note, str) else None
    if text is None or len(text) > MAX_NOTE_LENGTH or not text.replace("\n", "").replace("\t", "").isprintable():
        raise InvalidOption(
            f"A note must be a string of at most {MAX_NOTE_LENGTH:,} printable characters, got {show_value(note)}."
        )
    return text or None


def _change(
    action: Action,
    change: Callable[[CallerGateway, int, Actor], bool],
    fingerprint: int | str,
    requester: Actor,
    using: str | None,
) -> bool:
    number = read_fingerprint(fingerprint)
    with performing(action, requester, using, f"change error group {write_fingerprint(number)}") as run:
        is_changed = change(run.gateway, number, requester)
        if not is_changed and not _all_rows("ErrorGroup", run.gateway.alias).filter(pk=number).exists():
            raise ErrorGroupNotFound(_describe_missing(number, run.gateway.alias))
    return is_changed


def _describe_missing(number: int, database: str) -> str:
    return (
        f"Error group {write_fingerprint(number)} does not exist in database {database!r}. It never occurred or has "
        "been deleted. New errors can take five seconds to appear."
    )


def _all_rows(model: str, database: str) -> QuerySet[Any, Any]:
    """Return all rows of a model. It is looked up by name, because the public API must not import models."""
    rows: QuerySet[Any, Any] = apps.get_model("django_pgbroker", model)._default_manager.using(database)
    return rows


def _clock() -> Func:
    time_field = apps.get_model("django_pgbroker", "ErrorGroup")._meta.get_field("last_seen_at")
    return Func(function="pgbroker.clock", output_field=time_field)


def _groups(database: str, deferred: Iterable[str] = ("traceback",)) -> QuerySet[Any, Any]:
    newest_first = _all_rows("ErrorGroup", database).order_by("-last_seen_at", "-fingerprint")
    rows: QuerySet[Any, Any] = newest_first.annotate(read_at=_clock()).defer(*deferred)
    return rows


def _apply_filter(groups: QuerySet[Any, Any], error_filter: ErrorFilter, database: str) -> QuerySet[Any, Any]:
    for name, column in (("muted", "muted_at"), ("quarantined", "quarantined_at")):
        if getattr(error_filter, name) is not None:
            groups = groups.filter(**{f"{column}__isnull": not getattr(error_filter, name)})
    if error_filter.dead is False:
        groups = groups.filter(dead_count=0)
    if error_filter.text is not None:
        groups = groups.filter(message__icontains=error_filter.text)
    if error_filter.since is not None:
        groups = groups.filter(last_seen_at__gte=error_filter.since)
    names = {f"{name}__name": getattr(error_filter, name) for name in ("queue", "job_type", "tenant")}
    lookups = {name: value for name, value in names.items() if value is not None}
    if lookups:
        members = _all_rows("ErrorGroupMember", database).filter(fingerprint=OuterRef("fingerprint"), **lookups)
        return groups.filter(Exists(members))
    return groups


def _count_members(groups: Iterable[Any], database: str) -> None:
    """Set ``tenant_count`` and ``job_type_count`` on each group."""
    numbers = [group.fingerprint for group in groups]
    counts = error_groups.count_members(open_caller_gateway(database), numbers, COUNTED_MEMBERS)
    for group in groups:
        group.tenant_count, group.job_type_count = counts[group.fingerprint]


def _write_position(last_seen_at: datetime, fingerprint: int) -> str:
    return f"{to_microseconds(last_seen_at)}-{write_fingerprint(fingerprint)}"


def _after_position(position: str) -> Q:
    """Return the condition for the groups after a ``next_before`` position, or raise ``InvalidOption``."""
    micros, _, digits = position.partition("-")
    try:
        last_seen_at, fingerprint = from_microseconds(int(micros)), int(digits, 16)
    except ValueError:
        raise InvalidOption(
            f"Invalid page position {show_value(position)}. Use the exact value from the previous page."
        ) from None
    is_older = Q(last_seen_at__lt=last_seen_at) | Q(fingerprint__lt=min(fingerprint, 2**63 - 1))
    return Q(last_seen_at__lte=last_seen_at) & is_older
