"""Copy an exception for a log record without the variables of its frames, which error trackers would send.

The copy has the same class name, redacted message, causes, members and stack, so trackers show and group it as usual.
"""

import inspect
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import dropwhile, islice, pairwise
from traceback import walk_stack, walk_tb
from types import FrameType, FunctionType, TracebackType

from django_pgbroker.domain.failures.tracebacks import cut_stack, follow_causes, is_oversized, list_notes, read_text
from django_pgbroker.domain.text import abridge

_OVERSIZED_LENGTH = 1_000
_MAX_STACK_FRAMES = 100


def make_stand_in(error: BaseException, base: type) -> Exception:
    """Return a copy whose classes are subclasses of ``base``. An oversized exception loses its causes and members."""
    try:
        if is_oversized(error):
            copy = _make_class(base, *_name(error))(abridge(read_text(error), _OVERSIZED_LENGTH))
            return copy.with_traceback(without_variables(cut_stack(error.__traceback__)))
        return _copy_chain(error, base, ())
    except Exception:  # An exception's own methods can raise.
        return _make_class(base, __name__, "UnreadableError")(type(error).__name__)


def _copy_chain(error: BaseException, base: type, groups: tuple[int, ...]) -> Exception:
    copies = []
    for link, _ in follow_causes(error):
        members = link.exceptions if isinstance(link, BaseExceptionGroup) and id(link) not in groups else ()
        copies.append(
            (link, _copy_link(link, base, [_copy_chain(each, base, (*groups, id(link))) for each in members]))
        )
    for (link, effect), (_, cause) in pairwise(copies):
        setattr(effect, "__context__" if link.__cause__ is None else "__cause__", cause)
    return copies[0][1]


def _copy_link(error: BaseException, base: type, members: list[Exception]) -> Exception:
    kind = _make_class(base, *_name(error), is_group=bool(members))
    copy = kind(read_text(getattr(error, "message", "")), members) if members else kind(read_text(error))
    for note in list_notes(error):
        copy.add_note(read_text(note))
    return copy.with_traceback(without_variables(error.__traceback__))


def _name(error: BaseException) -> tuple[str, str]:
    return str(type(error).__module__), type(error).__qualname__


@lru_cache(maxsize=256)
def _make_class(base: type, module: str, name: str, *, is_group: bool = False) -> type[Exception]:
    bases = (ExceptionGroup, base) if is_group else (base,)
    return type(name.rpartition(".")[2], bases, {"__module__": module, "__qualname__": name, "is_stand_in": True})


def without_variables(traceback: TracebackType | None) -> TracebackType | None:
    """Return a traceback of empty frames with the same modules, files, functions and lines."""
    return _copy_frames(reversed(list(walk_tb(traceback))))


def copy_stack(innermost_file: str) -> TracebackType | None:
    """Return the current stack up to a file as a traceback of empty frames."""
    frames = dropwhile(lambda each: each[0].f_code.co_filename != innermost_file, walk_stack(inspect.currentframe()))
    return _copy_frames(islice(frames, _MAX_STACK_FRAMES))


def _copy_frames(innermost_first: Iterable[tuple[FrameType, int]]) -> TracebackType | None:
    copy = None
    for frame, line in innermost_first:
        code, number = frame.f_code, max(line or 1, 1)
        empty = _empty.__code__.replace(
            co_filename=code.co_filename, co_name=code.co_name, co_qualname=code.co_qualname, co_firstlineno=number
        )
        generator = FunctionType(empty, {"__name__": frame.f_globals.get("__name__")})()
        copy = TracebackType(copy, generator.gi_frame, 0, number)
    return copy


def _empty() -> Iterator[None]:
    """A generator, because its frame has no caller whose variables could be read."""
    yield
