"""Notice when another package wraps the queries on a Django connection.

Wrappers such as those of django-pghistory and django-pgtrigger put a statement of their own before a query, add
positional parameters, and move the cursor to the last result. So a wrapped query must be last in its string.
"""

from functools import lru_cache
from typing import Any

#: A pattern for whitespace and comments, which other packages add before or after a statement.
COMMENTS = r"(?:\s|--[^\n]*|/\*.*?\*/)*+"

#: These leave a query's parameters and results as they are.
_KNOWN_PACKAGES = frozenset({"django", "django_pgbroker", "psycopg"})


def is_wrapped(cursor: Any) -> bool:
    """Return whether the queries of one of Django's cursors pass through another package's code."""
    if not (_has_known_execute(cursor.__class__) and _has_known_execute(cursor.cursor.__class__)):
        return True
    wrappers = cursor.db.execute_wrappers
    return bool(wrappers) and not all(map(_is_known, wrappers))


@lru_cache(maxsize=64)  # The debug toolbar creates a class for each cursor.
def _has_known_execute(kind: type) -> bool:
    owners = [each for each in kind.__mro__ if "execute" in vars(each)]
    return bool(owners) and all(map(_is_known, owners))


def _is_known(code: object) -> bool:
    return str(getattr(code, "__module__", "")).partition(".")[0] in _KNOWN_PACKAGES
