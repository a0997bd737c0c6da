"""Find the stored limits that belong to a job type but have an outdated name.

A limit without ``name=`` is named after its job type and its key, as in ``shop.export:{account_id}``.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.limits.declared import Limit


class NamedLimit(NamedTuple):
    """A stored limit, and the names of the job types that it applies to."""

    id: int
    name: str
    kind: int
    overridden_at: datetime | None
    job_types: list[str]


class Rename(NamedTuple):
    """Give ``limit`` this name, and delete the limits that it replaces."""

    limit: NamedLimit
    name: str
    replaced: list[int]


def find_suffix(name: str, job_types: Iterable[str]) -> str | None:
    """Return the part of a limit's name after the job type, or ``None`` if it is not named after any of them."""
    rests = (name.removeprefix(each) for each in job_types if name.startswith(each))
    return min((rest for rest in rests if rest[:1] in ("", ":", "/")), key=len, default=None)


def list_renames(
    names: Sequence[str], stored: Collection[NamedLimit], declared: Collection[Limit], known: Collection[str]
) -> Iterator[Rename]:
    """Yield the changes for the job type with these names. If several limits get one name, the newest override wins.

    Args:
        declared: The limits of all registered job types.
        known: All registered names. Any other job type that shares a limit is a later name of this job type, so a
            process with older code renames the limit back instead of declaring a second one.
    """
    current = {(each.name, int(each.value.kind)) for each in declared}
    added = current - {(each.name, each.kind) for each in stored}
    groups: dict[tuple[str, int], list[NamedLimit]] = defaultdict(list)
    for limit in stored:
        name = limit.name
        if (name, limit.kind) not in current and not {*names}.isdisjoint(limit.job_types):
            suffix = find_suffix(name, [*names, *(each for each in limit.job_types if each not in known)])
            if suffix is not None:
                name = names[0] + suffix
                name = name if (name, limit.kind) in current else _follow_arguments(name, limit.kind, added)
        groups[name, limit.kind].append(limit)
    for (name, _), limits in groups.items():
        kept = max(limits, key=lambda each: (each.overridden_at is not None, each.overridden_at, each.name == name))
        if len(limits) > 1 or kept.name != name:
            yield Rename(kept, name, [each.id for each in limits if each is not kept])


def _follow_arguments(name: str, kind: int, added: Collection[tuple[str, int]]) -> str:
    """Return the name of the only new limit that differs in nothing but the argument names in its key."""
    similar = [other for other, its_kind in added if its_kind == kind and _shape_of(other) == _shape_of(name)]
    return similar[0] if len(similar) == 1 else name


def _shape_of(name: str) -> str:
    return re.sub(r"\{\w+\}", "{}", name)
