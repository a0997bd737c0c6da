"""Write tracebacks as Python does, quickly where the same fault comes again and again. For the record of an error."""

from collections import deque
from collections.abc import Iterator
from itertools import islice
from textwrap import indent
from traceback import format_exception, format_exception_only, format_tb
from types import TracebackType

from django_pgbroker.domain.failures.stack_memory import StackMemory
from django_pgbroker.domain.redaction import redact
from django_pgbroker.domain.text import abridge, bounded_str, is_cheap_to_print, make_lines_printable, make_printable

TRACEBACK_LIMIT = 20_000

_HEAD = "Traceback (most recent call last):\n"
_CAUSED = "\nThe above exception was the direct cause of the following exception:\n\n"
_DURING = "\nDuring handling of the above exception, another exception occurred:\n\n"

#: Longer chains of causes are formatted without the cache.
_MAX_CHAIN_LENGTH = 20

#: With more causes, group members and notes than this, an exception is summarized.
_MAX_PARTS = 100

#: An exception is also summarized above this many frames in total. A RecursionError at the default limit has fewer.
_MAX_FRAMES = 2_000

#: The limits of a summary.
_SHOWN_FRAMES_PER_END = 20
_SHOWN_EXCEPTIONS = 12
_SHOWN_PER_LIST = 5
_SHOWN_MESSAGE = 1_000
_SHOWN_STACK = 6_000
_FOLLOWED_CAUSES = 100_000


_stacks = StackMemory(lambda traceback: "".join(format_tb(traceback)))


def format_traceback(error: BaseException) -> str:
    """Return the same text as ``traceback.format_exception()``, or a summary if the exception is oversized.

    Raises whatever formatting the exception's message raises.
    """
    if is_oversized(error):
        return summarize_traceback(error)
    chain = list(islice(_follow_causes(error), _MAX_CHAIN_LENGTH + 1))
    if len(chain) > _MAX_CHAIN_LENGTH or any(isinstance(link, BaseExceptionGroup) for link, _ in chain):
        return redact("".join(format_exception(error)))
    parts = []
    for link, joint in reversed(chain):
        if link.__traceback__ is not None:
            parts += [_HEAD, _stacks.recall(link.__traceback__)]
        parts += [*format_exception_only(link), joint]
    return redact("".join(parts))


def is_oversized(error: BaseException) -> bool:
    """Return whether an exception has too many parts or frames, or too much text, for Python's ``traceback`` module."""
    size = frames = 0
    for count, part in enumerate(_walk(error)):
        if isinstance(part, BaseException):
            frames += sum(1 for _ in islice(_follow_frames(part.__traceback__), _MAX_FRAMES + 1))
        if count >= _MAX_PARTS or frames > _MAX_FRAMES or not is_cheap_to_print(part):
            return True
        size += len(_read_text(part))
    return size > TRACEBACK_LIMIT


def is_safe_to_print(error: BaseException) -> bool:
    """Return whether Python's own traceback is short and has no text that needs escaping."""
    if is_oversized(error) or not all(_read_text(part).isprintable() for part in _walk(error)):
        return False
    text = format_traceback(error)
    return len(text) <= TRACEBACK_LIMIT and text.replace("\n", "").isprintable()


def summarize_traceback(error: BaseException) -> str:
    """Return a traceback of bounded size, with each message and note escaped to a single line."""
    return abridge("".join(_summarize_chain(error, iter(range(_SHOWN_EXCEPTIONS)))), TRACEBACK_LIMIT)


def summarize_error(error: BaseException) -> str:
    """Return an exception's class and message as one short, printable line."""
    kind = type(error)
    name = kind.__qualname__ if kind.__module__ == "builtins" else f"{kind.__module__}.{kind.__qualname__}"
    return ": ".join(filter(None, (_summarize_text(name), _summarize_text(error))))


def _summarize_chain(error: BaseException, allowance: Iterator[int]) -> list[str]:
    """Keep the latest exceptions and the root cause. Each one that is shown takes an item from ``allowance``."""
    chain = list(islice(_follow_causes(error), _FOLLOWED_CAUSES))
    if (omitted := len(chain) - _SHOWN_PER_LIST) > 0:
        root, joint = chain[-1]
        chain[_SHOWN_PER_LIST - 1 :] = [(root, f"\n[{omitted:,} more chained exceptions omitted]\n{joint}")]
    shown = [(link, joint) for (link, joint), _ in zip(chain, allowance, strict=False)]
    return ["".join(_summarize_link(link, allowance)) + joint for link, joint in reversed(shown)]


def _summarize_link(error: BaseException, allowance: Iterator[int]) -> Iterator[str]:
    if error.__traceback__ is not None:
        yield _HEAD + make_lines_printable(_summarize_stack(error.__traceback__))
    yield f"{summarize_error(error)}\n"
    notes = _list_notes(error)
    yield from (f"  Note: {_summarize_text(note)}\n" for note in notes[:_SHOWN_PER_LIST])
    if len(notes) > _SHOWN_PER_LIST:
        yield f"  [{len(notes) - _SHOWN_PER_LIST:,} more notes omitted]\n"
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    for number, member in enumerate(members):
        if number == _SHOWN_PER_LIST or not (text := "".join(_summarize_chain(member, allowance))):
            yield f"  [{len(members) - number:,} more sub-exceptions omitted]\n"
            break
        yield f"  +---- {number + 1} ----\n{indent(text, '  | ', lambda _: True)}"


def _summarize_stack(traceback: TracebackType) -> str:
    outer, omitted, inner = _split_stack(traceback)
    if not omitted:
        return abridge(_stacks.recall(traceback), _SHOWN_STACK)
    first, last = (abridge("".join(format_tb(_join_frames(end))), _SHOWN_STACK // 2) for end in (outer, inner))
    return f"{first}  [{omitted:,} frames omitted]\n{last}"


def cut_stack(traceback: TracebackType | None) -> TracebackType | None:
    """Return a traceback that log handlers can format quickly: only both ends of a huge one."""
    outer, omitted, inner = _split_stack(traceback)
    return _join_frames([*outer, *inner]) if omitted > _MAX_FRAMES // 2 else traceback


def _split_stack(traceback: TracebackType | None) -> tuple[list[TracebackType], int, list[TracebackType]]:
    """Return the outermost frames, the number of frames in between, and the innermost frames."""
    frames = _follow_frames(traceback)
    outer = list(islice(frames, _SHOWN_FRAMES_PER_END))
    inner = deque(enumerate(frames), maxlen=_SHOWN_FRAMES_PER_END)
    return outer, inner[0][0] if inner else 0, [frame for _, frame in inner]


def _follow_frames(traceback: TracebackType | None) -> Iterator[TracebackType]:
    while traceback is not None:
        yield traceback
        traceback = traceback.tb_next


def _join_frames(frames: list[TracebackType]) -> TracebackType | None:
    joined = None
    for each in reversed(frames):
        joined = TracebackType(joined, each.tb_frame, each.tb_lasti, each.tb_lineno or 0)
    return joined


def _summarize_text(value: object) -> str:
    return make_printable(abridge(_read_text(value), _SHOWN_MESSAGE))


def _read_text(value: object) -> str:
    try:
        return bounded_str(value)
    except BaseException:
        return "<str() failed>"


def _walk(error: BaseException, groups: tuple[int, ...] = ()) -> Iterator[object]:
    """Yield each exception and note that a traceback shows. A member that groups share is yielded every time."""
    for link, _ in _follow_causes(error):
        yield link
        yield from _list_notes(link)
        if isinstance(link, SyntaxError) and isinstance(link.text, str):
            yield link.text.removesuffix("\n")
        if isinstance(link, BaseExceptionGroup) and id(link) not in groups:
            for member in link.exceptions:
                yield from _walk(member, (*groups, id(link)))


def _list_notes(error: BaseException) -> list[object] | tuple[object, ...]:
    notes = getattr(error, "__notes__", ())
    return notes if isinstance(notes, list | tuple) else [notes]


def _follow_causes(error: BaseException) -> Iterator[tuple[BaseException, str]]:
    """Yield the error and then its causes, each with the sentence that follows it in a traceback."""
    seen: set[int] = set()
    link: BaseException | None = error
    joint = ""
    while link is not None and id(link) not in seen:
        seen.add(id(link))
        yield link, joint
        if link.__cause__ is not None:
            link, joint = link.__cause__, _CAUSED
        else:
            link, joint = None if link.__suppress_context__ else link.__context__, _DURING
