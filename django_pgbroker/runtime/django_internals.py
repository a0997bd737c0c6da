"""Read the database and test state that Django has no public API for.

``tests/private_names/test_django.py`` fails when Django changes one of these names.
"""

import sys
from collections.abc import Callable
from typing import Any


def are_tests_running() -> bool:
    """Return whether a test runner has called Django's ``setup_test_environment()`` in this process.

    ``mail.outbox`` is no sign of that, because the locmem mail backend also creates it.
    """
    return hasattr(getattr(sys.modules.get("django.test.utils"), "_TestState", None), "saved_data")


def is_serialized(connection: Any) -> bool:
    """Return whether the test runner has saved the database's rows for ``serialized_rollback``."""
    return hasattr(connection, "_test_serialized_contents")


def atomic_blocks(connection: Any) -> list[Any]:
    """Return the ``atomic()`` blocks that are open, the outermost first."""
    blocks: list[Any] = connection.atomic_blocks
    return blocks


def is_test_case_block(block: Any) -> bool:
    """Return whether a ``TestCase`` opened an ``atomic()`` block, in order to roll it back."""
    return bool(block._from_testcase)


def savepoint_ids(connection: Any) -> set[str | None]:
    """Return the savepoints of the nested ``atomic()`` blocks. ``None`` stands for those with ``savepoint=False``."""
    return set(connection.savepoint_ids)


def transaction_block(connection: Any) -> object | None:
    """Return the ``atomic()`` block that has begun the open transaction, and will end it."""
    blocks = atomic_blocks(connection)
    return blocks[0] if blocks and connection.commit_on_exit else None


def commits_on_exit(connection: Any) -> bool:
    """Return whether leaving the innermost ``atomic()`` block commits the transaction."""
    return bool(connection.commit_on_exit) and not savepoint_ids(connection)


def commit_callbacks(connection: Any) -> list[tuple[set[str | None], Callable[[], object], bool]]:
    """Return Django's own list of the arguments of ``on_commit()``, as ``(savepoint_ids, function, robust)``.

    Django replaces the list when the transaction ends or a savepoint is rolled back.
    """
    callbacks: list[Any] = connection.run_on_commit
    return callbacks


def connection_pools(connection: Any) -> dict[str, Any]:
    """Return Django's own dictionary of a backend's pools, by alias. Unlike ``connection.pool``, this creates none."""
    return getattr(connection, "_connection_pools", {})
