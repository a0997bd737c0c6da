"""Remember what was made of a stack by where it passed: the same fault comes again. For the record of an error."""

from collections import OrderedDict
from collections.abc import Callable
from threading import Lock
from types import CodeType, TracebackType

#: The number of distinct stacks to cache.
_MAX_KNOWN = 256

#: A longer key is replaced by its hash, so that huge tracebacks don't fill the memory.
_MAX_KEY_LENGTH = 4_000


class StackMemory[Made]:
    """An LRU cache for a function of a traceback, keyed by the traceback's path through the code.

    The function's result must depend only on the code objects and the positions in them. Keys contain the addresses of
    code objects, so each entry keeps those objects alive.
    """

    def __init__(self, make: Callable[[TracebackType], Made]) -> None:
        self._make = make
        self._known: OrderedDict[tuple[int, ...], tuple[list[CodeType], Made]] = OrderedDict()
        self._lock = Lock()

    def recall(self, traceback: TracebackType) -> Made:
        """Return the function's result for this traceback."""
        codes: list[CodeType] = []
        places: list[int] = []
        step: TracebackType | None = traceback
        while step is not None:
            code = step.tb_frame.f_code
            codes.append(code)
            places += (id(code), step.tb_lasti)
            step = step.tb_next
        key = tuple(places)
        if len(key) > _MAX_KEY_LENGTH:
            key, codes = (hash(key),), list({id(code): code for code in codes}.values())
        with self._lock:
            if found := self._known.get(key):
                self._known.move_to_end(key)
                return found[1]
        made = self._make(traceback)
        with self._lock:
            self._known[key] = (codes, made)
            if len(self._known) > _MAX_KNOWN:
                self._known.popitem(last=False)
        return made
