"""The options of a database alias that don't work behind a pooler in transaction mode."""

from collections.abc import Mapping
from typing import Any

#: These leave state on a server connection, which a pooler then gives to other clients.
_SESSION_OPTIONS = {
    "options": "The pooler rejects or ignores startup options. Set them on the role with ALTER ROLE ... SET instead.",
    "assume_role": "Django sets the role once per session, so it leaks to other clients of the pool. Set it on the "
    "pooler's database user with ALTER ROLE ... SET role instead.",
    "prepare_threshold": "Remove this option. Prepared statements require PgBouncer 1.21 or later with "
    "max_prepared_statements.",
}


def find_session_options(settings_dict: Mapping[str, Any]) -> dict[str, str]:
    """Return the keys of an alias's ``OPTIONS`` that need a session of their own, each with its remedy."""
    options = settings_dict["OPTIONS"]
    return {option: hint for option, hint in _SESSION_OPTIONS.items() if options.get(option) not in (None, "")}
