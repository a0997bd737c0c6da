"""The results of completed jobs, for ``ctx.results`` and ``RunGroupHandle.results()``."""

import json
from collections import UserDict
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from types import MappingProxyType
from typing import Any, NamedTuple

from django_pgbroker.domain.errors import ResultNotStored, TooManyResults
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.missing_values import MissingValue, require
from django_pgbroker.domain.payload import JsonList

#: Callers that need more results must page through the archive.
MAX_RESULTS = 10_000


class ParentResult(NamedTuple):
    """The stored result of one job.

    Args:
        name: The job's name in its group, or its key.
        result: JSON text, or ``None`` if none is stored.
        reason: Why the result was not stored.
        gone: ``job`` or ``run group`` if retention has deleted the completed parent. ``job_id`` is then its ID.
    """

    job_id: int
    name: str | None
    result: str | None
    reason: str | None = None
    gone: str | None = None


class ParentResults(JsonList):
    """A list of job results, returned by `ctx.results` and `RunGroupHandle.results()`.

    Results are in the order of `depends_on`. A run group contributes its members' results in the order they were
    enqueued. A handler can return this list as its own result. Reading a result that could not be stored raises
    `ResultNotStored`.
    """

    def __init__(self, found: Sequence[ParentResult] = (), load: Callable[[str], Any] = json.loads) -> None:
        super().__init__(_decode(each, load) for each in found)
        self._keys = tuple((each.job_id, each.name) for each in found)
        self._values = tuple(super().__iter__())

    def __getitem__(self, index: Any) -> Any:
        return require(super().__getitem__(index))

    def __iter__(self) -> Iterator[Any]:
        return map(require, super().__iter__())

    def __repr__(self) -> str:
        return f"ParentResults({super().__repr__()})"

    @cached_property
    def by_name(self) -> Mapping[str, Any]:
        """The results of jobs that have a `name` or `key`, by that name or key."""
        named = zip(self._keys, self._values, strict=True)
        return _view({name: value for (_, name), value in named if name is not None})

    @cached_property
    def by_id(self) -> Mapping[int, Any]:
        """The results by job ID."""
        return _view({job_id: value for (job_id, _), value in zip(self._keys, self._values, strict=True)})


class _Incomplete[K](UserDict[K, Any]):
    def __getitem__(self, key: K) -> Any:
        return require(super().__getitem__(key))


def _view[K](values: dict[K, Any]) -> Mapping[K, Any]:
    return MappingProxyType(_Incomplete(values) if MissingValue in map(type, values.values()) else values)


def collect_results(
    found: Sequence[ParentResult], limit: int, subject: str, load: Callable[[str], Any]
) -> ParentResults:
    """Decode the results, unless there are too many or none can be used.

    Args:
        found: The rows, including one more than ``limit`` if there are more.
        subject: The start of the error message, such as ``Job 7 waited for``.
        load: Restores one result from its JSON text.

    Raises:
        TooManyResults: There are more than ``limit``.
        ResultNotStored: No result was stored, or one has been deleted.
    """
    gone = [each for each in found if each.gone]
    if len(found) - len(gone) > limit:
        raise TooManyResults(
            f"{subject} more than {counted(limit, 'completed job')}, too many results to load at "
            "once. Page through ArchivedJob by run_group and id instead."
        )
    if gone:
        raise ResultNotStored(
            f"The result of {gone[0].gone} {gone[0].job_id} has been deleted by retention. Set RETENTION_DAYS longer "
            "than jobs wait for their dependencies."
        )
    results = ParentResults(found, load)
    if found and all(each.result is None and each.reason for each in found):
        require(results[0])
    return results


def _decode(each: ParentResult, load: Callable[[str], Any]) -> Any:
    if each.result is not None:
        return load(each.result)
    if each.reason:
        return MissingValue(
            f"Job {each.job_id} completed, but its result is unavailable ({each.reason.removesuffix('.')})."
        )
    return None
