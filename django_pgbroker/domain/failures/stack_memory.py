"""Remember what was made of a stack by where it passed: the same fault comes again. For the record of an error."""

from collections import OrderedDict
from collections.abc import Callable
from threading import Lock
from types import CodeType, TracebackType

#: So many ways through the code are remembered.
_MAX_KNOWN = 256

#: A longer key is replaced by its hash, so that huge tracebacks don't fill the memory.
_MAX_KEY_LENGTH = 4_000


class StackMemory[Made]:
    """What a function makes of tracebacks, made once for each way through the code.

    A key holds addresses of code objects, so each entry keeps its own ones alive.

    Args:
        make: of a traceback; what it answers depends on nothing but the code objects and the places in them.
    """

    def __init__(self, make: Callable[[TracebackType], Made]) -> None:
        self._make = make
        self._known: OrderedDict[tuple[int, ...], tuple[list[CodeType], Made]] = OrderedDict()
        self._lock = Lock()

    def recall(self, traceback: TracebackType) -> Made:
        """What the function makes of this one."""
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
