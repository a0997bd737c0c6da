"""Group errors that are the same fault: a stable number of class, message, functions and causes of an exception."""

import hashlib
import sys
from collections.abc import Iterable
from types import CodeType, TracebackType

from django_pgbroker.domain.failures.message_shape import shape_message
from django_pgbroker.domain.failures.reworded import original_text
from django_pgbroker.domain.failures.stack_memory import StackMemory
from django_pgbroker.domain.text import bounded_str

#: The number of innermost functions that count. Outer frames only identify the caller.
_FRAMES = 5

#: The number of causes, and of members of an exception group, that count.
_CAUSES = 10
_LEAVES = 100

#: Frames from these packages are ignored, because they differ between threads, the event loop and processes.
_PLUMBING = frozenset({"django_pgbroker", "asgiref", *sys.stdlib_module_names})

#: The modules that call handlers. Frames above them, such as a project's middleware, are unrelated to the error.
_CALLERS = (
    "django_pgbroker.worker.handlers.executor",
    "django_pgbroker.worker.handlers.middleware",
    "django_pgbroker.worker.pools.thread",
    "django_pgbroker.worker.pools.asyncio",
    "django_pgbroker.worker.pools.sync_threads",
)


def fingerprint_error(error: BaseException) -> int:
    """Return a positive 63-bit hash that is the same for the same bug, on every machine and Python version.

    It covers the class, the normalized message, the application's five innermost functions, the classes of the causes
    and the last cause's message. For an exception group, it covers the fingerprints of the members. Line numbers,
    values, paths and addresses are left out, because they change between deploys and calls. Never raises.
    """
    try:
        return _digest(_describe_group(error) if isinstance(error, BaseExceptionGroup) else _describe(error))
    except BaseException:
        return _digest([type.__getattribute__(type(error), "__name__")])


def fingerprint_absence(error_class: str, job_type: str) -> int:
    """Return the fingerprint of a failure without an exception, such as a lost worker. There is one per job type."""
    return _digest([error_class, job_type])


def _digest(pieces: Iterable[str]) -> int:
    digest = hashlib.blake2b("\n".join(pieces).encode("utf-8", "replace"), digest_size=8).digest()
    return int.from_bytes(digest, "big") >> 1 or 1


def _describe(error: BaseException) -> list[str]:
    causes = _find_causes(error)
    pieces = [_name_class(error), shape_message(_text_of(error)), *_function_names(error), *map(_name_class, causes)]
    return [*pieces, shape_message(_text_of(causes[-1]))] if causes else pieces


def _describe_group(group: BaseExceptionGroup[BaseException]) -> list[str]:
    leaves, left = {}, [group]
    seen = 0
    while left and seen < _LEAVES:
        for each in left.pop().exceptions[:_LEAVES]:
            seen += 1
            if isinstance(each, BaseExceptionGroup):
                left.append(each)
            elif id(each) not in leaves:
                leaves[id(each)] = fingerprint_error(each)
    return [_name_class(group), shape_message(bounded_str(group.message)), *map(str, sorted(set(leaves.values())))]


def _find_causes(error: BaseException) -> list[BaseException]:
    """Return the causes, nearest first. Stop at a cycle."""
    found: list[BaseException] = []
    known, cause = {id(error)}, _cause_of(error)
    while cause is not None and id(cause) not in known and len(found) < _CAUSES:
        found.append(cause)
        known.add(id(cause))
        cause = _cause_of(cause)
    return found


def _cause_of(error: BaseException) -> BaseException | None:
    if error.__cause__ is not None:
        return error.__cause__
    return None if error.__suppress_context__ else error.__context__


def _name_class(error: BaseException) -> str:
    """Return the class's path. Standard library submodules are left out, because they move between versions."""
    module = str(type(error).__module__)
    package = module.partition(".")[0]
    return f"{package if package in sys.stdlib_module_names else module}.{type(error).__qualname__}"


def _text_of(error: BaseException) -> str:
    try:
        return original_text(error, bounded_str(error))
    except BaseException:
        return ""


def _function_names(error: BaseException) -> list[str]:
    """Return the innermost functions without repeats, because the depth of a recursion varies."""
    names = [] if error.__traceback__ is None else _stacks.recall(error.__traceback__)
    # In mutual recursion, any of the functions can be the one that hits the limit.
    return sorted(names) if isinstance(error, RecursionError) else names


def _application_functions(traceback: TracebackType) -> list[str]:
    """Return the full names of the application's innermost functions, innermost last."""
    step: TracebackType | None = traceback
    found: dict[CodeType, str] = {}
    while step is not None:
        frame = step.tb_frame
        module = str(frame.f_globals.get("__name__", "?"))
        if module.startswith(_CALLERS):
            found.clear()
        elif module.partition(".")[0] not in _PLUMBING:
            found.pop(frame.f_code, None)
            found[frame.f_code] = module
        step = step.tb_next
    return [f"{module}.{code.co_qualname}" for code, module in list(found.items())[-_FRAMES:]]


_stacks = StackMemory(_application_functions)
