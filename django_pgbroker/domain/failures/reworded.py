"""Keep the fingerprints of our own job failures stable when their messages are reworded.

A message's first line is part of its fingerprint, and operators mute and quarantine errors by fingerprint. Each entry
maps the current message to the text of the release that introduced it.
"""

import re

_SHARED_CONNECTION = (
    r"returned with an open transaction on \1; it was rolled back. "
    "Other jobs use this connection too: open and end a transaction within one sync function"
)

_ORIGINAL_TEXTS = (
    (
        r"The handler left a transaction open on (.+), so it was rolled back\..*",
        r"the handler returned with an open transaction on \1; it was rolled back. Use transaction.atomic(), or commit",
    ),
    (
        r"Synchronous code called from asyncio\.run\(\) left a transaction open on (.+), so it was rolled back\..*",
        rf"sync code under asyncio.run {_SHARED_CONNECTION}",
    ),
    (
        r"Synchronous code called from an async handler left a transaction open on (.+), so it was rolled back\..*",
        rf"sync code of an async handler {_SHARED_CONNECTION}",
    ),
    (
        r"The handler returned a (\w+) object without running it\..*",
        r"the handler returned a \1, whose body has not run: declare it async def, "
        "or run it inside and return what comes of it",
    ),
    (
        r"Job type (.+) is not registered in child processes\..*",
        r"child processes know no job type \1: register it in a jobs.py of an app",
    ),
    (r"Job (\d+ has no row in pgbroker\.job_payload|\d+ is (?:dead|cancelled|expired).*)\.", r"job \1"),
)


def original_text(error: BaseException, text: str) -> str:
    """Return the text to fingerprint for ``error``, whose message is ``text``."""
    if type(error).__module__.startswith("django_pgbroker."):
        for current, original in _ORIGINAL_TEXTS:
            if found := re.fullmatch(current, text, re.DOTALL):
                return found.expand(original)
    return text
