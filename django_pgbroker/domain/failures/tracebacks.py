"""Inspect exceptions and format their tracebacks with bounded size and time.

``traceback.format_exception()`` alone would not do. It reads every cause and group member before anything can be cut,
and it parses the source of each frame again for each failure, so repeated stacks are cached.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from itertools import islice
from textwrap import indent
from threading import Lock
from traceback import format_exception, format_exception_only, format_tb
from types import CodeType, TracebackType

from django_pgbroker.domain.redaction import redact
from django_pgbroker.domain.text import abridge, bounded_str, is_cheap_to_print, make_lines_printable, make_printable

#: The number of distinct stacks that a ``StackCache`` keeps.
_MAX_CACHED_STACKS = 256

TRACEBACK_LIMIT = 20_000

_HEAD = "Traceback (most recent call last):\n"
_CAUSED = "\nThe above exception was the direct cause of the following exception:\n\n"
_DURING = "\nDuring handling of the above exception, another exception occurred:\n\n"

#: With more causes, group members and notes than this, an exception is summarized.
_MAX_PARTS = 100

#: An exception is also summarized above this many frames in total. A RecursionError at the default limit has fewer.
_MAX_FRAMES = 2_000

#: The length of a message that a log sentence quotes.
_QUOTED_MESSAGE = 500

#: The limits of a summary.
_SHOWN_FRAMES = 100
_SHOWN_EXCEPTIONS = 12
_SHOWN_PER_LIST = 5
_SHOWN_MESSAGE = 1_000
_SHOWN_STACK = 6_000
_FOLLOWED_CAUSES = 100_000


class StackCache[T]:
    """An LRU cache for a function of a traceback, keyed by the traceback's path through the code.

    The function's result must depend only on the code objects and the positions in them. Keys contain the addresses of
    code objects, so each entry keeps those objects alive.
    """

    def __init__(self, compute: Callable[[TracebackType], T]) -> None:
        self._compute = compute
        self._cache: OrderedDict[tuple[int, ...], tuple[list[CodeType], T]] = OrderedDict()
        self._lock = Lock()

    def get(self, traceback: TracebackType) -> T:
        """Return the function's result for this traceback."""
        codes: list[CodeType] = []
        positions: list[int] = []
        step: TracebackType | None = traceback
        while step is not None:
            code = step.tb_frame.f_code
            codes.append(code)
            positions += (id(code), step.tb_lasti)
            step = step.tb_next
        if len(codes) > _MAX_FRAMES:  # Such keys would fill the memory.
            return self._compute(traceback)
        key = tuple(positions)
        with self._lock:
            if found := self._cache.get(key):
                self._cache.move_to_end(key)
                return found[1]
        value = self._compute(traceback)
        with self._lock:
            self._cache[key] = (codes, value)
            if len(self._cache) > _MAX_CACHED_STACKS:
                self._cache.popitem(last=False)
        return value


_stacks = StackCache(lambda traceback: "".join(format_tb(traceback)))


def format_traceback(error: BaseException) -> str:
    """Return the same text as ``traceback.format_exception()``, or a summary if the exception is oversized.

    Raises whatever formatting the exception's message raises.
    """
    if is_oversized(error):
        return summarize_traceback(error)
    chain = list(follow_causes(error))
    if any(isinstance(link, BaseExceptionGroup) for link, _ in chain):
        return redact("".join(format_exception(error)))
    parts = []
    for link, separator in reversed(chain):
        if link.__traceback__ is not None:
            parts += [_HEAD, _stacks.get(link.__traceback__)]
        parts += [*format_exception_only(link), separator]
    return redact("".join(parts))


def is_oversized(error: BaseException) -> bool:
    """Return whether an exception has too many parts or frames, or too much text, for Python's ``traceback`` module."""
    size = frames = 0
    for count, part in enumerate(_walk(error)):
        if isinstance(part, BaseException):
            frames += sum(1 for _ in islice(_follow_frames(part.__traceback__), _MAX_FRAMES + 1))
        if count >= _MAX_PARTS or frames > _MAX_FRAMES or not is_cheap_to_print(part):
            return True
        size += len(read_text(part))
    return size > TRACEBACK_LIMIT


def is_safe_to_print(error: BaseException) -> bool:
    """Return whether Python's own traceback is short and has no text that needs escaping."""
    if is_oversized(error) or not all(read_text(part).isprintable() for part in _walk(error)):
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


def quote_error(error: BaseException, message: str | None = None) -> str:
    """Return ``ValueError: no such order`` for a log sentence. Pass the ``message`` if it was already read."""
    text = abridge(read_text(error) if message is None else message, _QUOTED_MESSAGE).strip()
    return make_printable(": ".join(filter(None, (type(error).__name__, text))))


def _summarize_chain(error: BaseException, allowance: Iterator[int]) -> list[str]:
    """Keep the latest exceptions and the root cause. Each one that is shown takes an item from ``allowance``."""
    chain = list(islice(follow_causes(error), _FOLLOWED_CAUSES))
    if (omitted := len(chain) - _SHOWN_PER_LIST) > 0:
        root, separator = chain[-1]
        chain[_SHOWN_PER_LIST - 1 :] = [(root, f"\n[{omitted:,} more chained exceptions omitted]\n{separator}")]
    shown = [(link, separator) for (link, separator), _ in zip(chain, allowance, strict=False)]
    return ["".join(_summarize_link(link, allowance)) + separator for link, separator in reversed(shown)]


def _summarize_link(error: BaseException, allowance: Iterator[int]) -> Iterator[str]:
    if stack := cut_stack(error.__traceback__):
        yield _HEAD if stack is error.__traceback__ else f"{_HEAD}  [outer frames omitted]\n"
        yield make_lines_printable(abridge(_stacks.get(stack), _SHOWN_STACK))
    yield f"{summarize_error(error)}\n"
    notes = list_notes(error)
    yield from (f"  Note: {_summarize_text(note)}\n" for note in notes[:_SHOWN_PER_LIST])
    if len(notes) > _SHOWN_PER_LIST:
        yield f"  [{len(notes) - _SHOWN_PER_LIST:,} more notes omitted]\n"
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    for number, member in enumerate(members):
        if number == _SHOWN_PER_LIST or not (text := "".join(_summarize_chain(member, allowance))):
            yield f"  [{len(members) - number:,} more sub-exceptions omitted]\n"
            break
        yield f"  +---- {number + 1} ----\n{indent(text, '  | ', lambda _: True)}"


def cut_stack(traceback: TracebackType | None) -> TracebackType | None:
    """Return the innermost frames of a traceback, which log handlers can format quickly."""
    return traceback and deque(_follow_frames(traceback), _SHOWN_FRAMES)[0]


def _follow_frames(traceback: TracebackType | None) -> Iterator[TracebackType]:
    while traceback is not None:
        yield traceback
        traceback = traceback.tb_next


def _summarize_text(value: object) -> str:
    return make_printable(abridge(read_text(value), _SHOWN_MESSAGE))


def read_text(value: object) -> str:
    try:
        return bounded_str(value)
    except BaseException:
        return "<str() failed>"


def _walk(error: BaseException, groups: tuple[int, ...] = ()) -> Iterator[object]:
    """Yield each exception and note that a traceback shows. A member that groups share is yielded every time."""
    for link, _ in follow_causes(error):
        yield link
        yield from list_notes(link)
        if isinstance(link, SyntaxError) and isinstance(link.text, str):
            yield link.text.removesuffix("\n")
        if isinstance(link, BaseExceptionGroup) and id(link) not in groups:
            for member in link.exceptions:
                yield from _walk(member, (*groups, id(link)))


def list_notes(error: BaseException) -> list[object] | tuple[object, ...]:
    notes = getattr(error, "__notes__", ())
    return notes if isinstance(notes, list | tuple) else [notes]


def follow_causes(error: BaseException) -> Iterator[tuple[BaseException, str]]:
    """Yield the error and then its causes, each with the sentence that follows it in a traceback."""
    seen: set[int] = set()
    link: BaseException | None = error
    separator = ""
    while link is not None and id(link) not in seen:
        seen.add(id(link))
        yield link, separator
        if link.__cause__ is not None:
            link, separator = link.__cause__, _CAUSED
        else:
            link, separator = None if link.__suppress_context__ else link.__context__, _DURING


def walk_leaves(error: BaseException) -> Iterator[BaseException]:
    """Yield each exception in a group once, or the exception itself if it is not a group.

    ``BaseExceptionGroup.split()`` is no substitute: it recurses, and visits a shared member every time it appears.
    """
    pending, seen = [error], set()
    while pending:
        each = pending.pop()
        if id(each) not in seen:
            seen.add(id(each))
            if isinstance(each, BaseExceptionGroup):
                pending += each.exceptions
            else:
                yield each
