"""Group errors by fingerprint: a stable hash of an exception's class, normalized message, functions and causes."""

import hashlib
import re
import sys
from collections.abc import Callable, Iterable
from functools import lru_cache
from itertools import islice
from types import CodeType, TracebackType
from urllib.parse import urlsplit

from django_pgbroker.domain.failures.tracebacks import StackCache, follow_causes
from django_pgbroker.domain.text import bounded_str

#: Only the start of a message is read, which bounds the cost of a huge one.
_READ_CHARACTERS = 4_000

#: The length of a normalized message. The start is enough to distinguish errors.
_KEPT_CHARACTERS = 300

_DAY = r"(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]*,?\s+"
_MONTH = r"(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)[a-z]*\.?"
_CLOCK = r"\d{1,2}:\d{2}(?::\d{2}(?:[.,]\d+)?)?(?:\s?(?:Z|UTC|GMT|[+-]\d{2}:?\d{2}))?"

#: Messages that Python words differently from one version to the next.
_VERSION_DIFFERENCES = (
    (r"\(expected (at least )?(\d+), got \d+\)", r"(expected \1\2)"),
    (r"cannot use .{1,200}? as a (?:dict key|set element) \((unhashable type: .{1,200}?)\)", r"\1"),
    (r"(?:max|min)\(\) arg is an empty sequence", "iterable argument is empty"),
    (r"(?:max|min)\(\) iterable argument is empty", "iterable argument is empty"),
    (
        r"(?:float |integer |complex )?(?:floor )?(?:division|modulo|divmod\(\))(?: or modulo)?(?: by zero|\(\))",
        "by zero",
    ),
    (r"\(most likely due to a circular import\) \(.*\)", "(most likely due to a circular import)"),
)

#: The number of innermost functions in a fingerprint. Outer frames only identify the caller.
_MAX_FRAMES = 5

#: The number of causes, and of members of an exception group, in a fingerprint.
_MAX_CAUSES = 10
_MAX_LEAVES = 100

#: Frames from these packages are ignored, because they differ between threads, the event loop and processes.
IGNORED_PACKAGES = frozenset({"django_pgbroker", "asgiref", *sys.stdlib_module_names})

#: The modules that call handlers. Frames above them, such as a project's middleware, are unrelated to the error.
HANDLER_CALLERS = (
    "django_pgbroker.worker.handlers.executor",
    "django_pgbroker.worker.handlers.middleware",
    "django_pgbroker.worker.pools.thread",
    "django_pgbroker.worker.pools.asyncio",
    "django_pgbroker.worker.pools.sync_threads",
)

#: These raise a task's error again after its last retry. The earlier attempts only had the frames below them.
_RERAISERS = frozenset({("celery.app.task", "Task.retry"), ("celery.utils.serialization", "raise_with_context")})


def _normalize_url(found: re.Match[str]) -> str:
    """Reduce a URL to its scheme, its host and the path segments that look like words."""
    try:
        parts = urlsplit(found[0])
        host = parts.hostname or ""
    except ValueError:
        return "<url>"
    path = "/".join(part if part.isalpha() and len(part) <= 20 else "#" for part in parts.path.split("/") if part)
    return f"{parts.scheme}://{host}/{path}" if path else f"{parts.scheme}://{host}"


#: The order matters: a pattern whose matches can contain other values comes first.
_REPLACEMENTS: tuple[tuple[str, str | Callable[[re.Match[str]], str]], ...] = (
    *_VERSION_DIFFERENCES,
    (r"[\s.;,(]*\bDid you (?:mean|forget)\b[^\n]*", ""),
    (r"""(?s)(?<!\w)[bruf]{0,2}(?:'(?:[^'\\]|\\.)*+'|"(?:[^"\\]|\\.)*+")(?!\w)""", "<text>"),
    (r"`[^`]*+`|“[^”]*+”|«[^»]*+»", "<text>"),
    (r"\b[a-zA-Z][a-zA-Z0-9+.-]{1,20}://[^\s<>)\]}]++", _normalize_url),
    (r"[\w.+%-]{1,64}@[\w-]{1,63}(?:\.[\w-]{1,63})+", "<email>"),
    (r"(?<![\w/\\.>#])(?:[A-Za-z]:)?(?:[\\/][\w.@+~=-]{1,255})*[\\/](?=[\w.@+~=-])", "<path>/"),
    (r"\bdatetime\.(?:datetime|date|time|timedelta)\([^()]*(?:\([^()]*\)[^()]*)*\)", "<time>"),
    (rf"\d{{4}}-\d{{2}}-\d{{2}}(?:[T ]{_CLOCK})?", "<time>"),
    (rf"(?:{_DAY})?\d{{1,2}}[ -]{_MONTH}[ -]\d{{4}}(?:[ :]{_CLOCK})?", "<time>"),
    (rf"(?:{_DAY})?{_MONTH}\s+\d{{1,2}}(?:,?\s+{_CLOCK})?,?\s+\d{{4}}\b", "<time>"),
    (rf"\b{_CLOCK}(?![\w:])", "<time>"),
    (r"\b(?=\d*[a-fA-F-])[0-9a-fA-F]{8}-?(?:[0-9a-fA-F]{4}-?){3}[0-9a-fA-F]{12}\b", "#"),
    (
        r"(?<![\w:.])(?=[0-9a-fA-F:]*:[0-9a-fA-F:]*:)[0-9a-fA-F:]{2,39}(?:\.\d{1,3}){0,3}(?:%\w+)?(?![\w:])",
        "<ip>",
    ),
    (r"\b\d{1,3}(?:\.\d{1,3}){3}(?:/\d{1,2}|:\d{1,5})?\b", "<ip>"),
    (r"\btmp[a-z0-9_]{6,}", "#"),
    (r"\b0[xX][0-9a-fA-F]+\b", "#"),
    (r"(?<![\w)])[-+]?\d[\d_]*(?:,\d{3})*(?:\.\d+)?(?:[eE][-+]?\d+)?(?!\w)", "#"),
    (r"(?<![\w)])[-+]?(?:(?=[a-fA-F]*\d)[0-9a-fA-F]{6,}|[0-9a-fA-F]{32,})\b", "#"),
    (r"\b(?=[a-fA-F]*\d)[0-9a-fA-F]{6,}\b|\b[0-9a-fA-F]{32,}\b", "#"),
    (r"(?<![\w)])[-+]\d+|\d+", "#"),
    (r"(#|<text>|<time>)(?:,\s*\1)+", r"\1"),
)

_COMPILED_REPLACEMENTS = tuple((re.compile(pattern), replacement) for pattern, replacement in _REPLACEMENTS)


def normalize_message(message: str) -> str:
    """Return the first line of a message with its values replaced by placeholders, in bounded time.

    The placeholders are ``<text>``, ``<time>``, ``<email>``, ``<ip>``, ``<path>`` and ``#``.
    """
    return _normalize(message[:_READ_CHARACTERS])


@lru_cache(maxsize=1024)
def _normalize(text: str) -> str:
    """Normalize a message. Cached, because frequent errors often have identical messages."""
    for pattern, replacement in _COMPILED_REPLACEMENTS:
        text = pattern.sub(replacement, text)
    first = next((line for line in text.splitlines() if line.strip()), "")
    return " ".join(first.split())[:_KEPT_CHARACTERS]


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


def fingerprint_without_exception(error_class: str, job_type: str) -> int:
    """Return the fingerprint of a failure without an exception, such as a lost worker. There is one per job type."""
    return _digest([error_class, job_type])


def _digest(pieces: Iterable[str]) -> int:
    digest = hashlib.blake2b("\n".join(pieces).encode("utf-8", "replace"), digest_size=8).digest()
    return int.from_bytes(digest, "big") >> 1 or 1


def _describe(error: BaseException) -> list[str]:
    causes = [cause for cause, _ in islice(follow_causes(error), 1, _MAX_CAUSES + 1)]
    pieces = [
        _name_class(error),
        normalize_message(_text_of(error)),
        *_function_names(error),
        *map(_name_class, causes),
    ]
    return [*pieces, normalize_message(_text_of(causes[-1]))] if causes else pieces


def _describe_group(group: BaseExceptionGroup[BaseException]) -> list[str]:
    leaves, pending = {}, [group]
    seen = 0
    while pending and seen < _MAX_LEAVES:
        for each in pending.pop().exceptions[:_MAX_LEAVES]:
            seen += 1
            if isinstance(each, BaseExceptionGroup):
                pending.append(each)
            elif id(each) not in leaves:
                leaves[id(each)] = fingerprint_error(each)
    return [_name_class(group), normalize_message(bounded_str(group.message)), *map(str, sorted(set(leaves.values())))]


def _name_class(error: BaseException) -> str:
    """Return the class's path. Standard library submodules are left out, because they move between versions."""
    module = str(type(error).__module__)
    package = module.partition(".")[0]
    return f"{package if package in sys.stdlib_module_names else module}.{type(error).__qualname__}"


def _text_of(error: BaseException) -> str:
    try:
        return bounded_str(error)
    except BaseException:
        return ""


def _function_names(error: BaseException) -> list[str]:
    """Return the innermost functions without repeats, because the depth of a recursion varies."""
    names = [] if error.__traceback__ is None else _stacks.get(error.__traceback__)
    # In mutual recursion, any of the functions can be the one that hits the limit.
    return sorted(names) if isinstance(error, RecursionError) else names


def _application_functions(traceback: TracebackType) -> list[str]:
    """Return the full names of the application's innermost functions, innermost last."""
    step: TracebackType | None = traceback
    found: dict[CodeType, str] = {}
    while step is not None:
        frame = step.tb_frame
        module = str(frame.f_globals.get("__name__", "?"))
        if module.startswith(HANDLER_CALLERS) or (module, frame.f_code.co_qualname) in _RERAISERS:
            found.clear()
        elif module.partition(".")[0] not in IGNORED_PACKAGES:
            found.pop(frame.f_code, None)
            found[frame.f_code] = module
        step = step.tb_next
    return [f"{module}.{code.co_qualname}" for code, module in list(found.items())[-_MAX_FRAMES:]]


_stacks = StackCache(_application_functions)
