"""Record the SQL that a call sends, so that a benchmark can replay it as its baseline."""

from collections.abc import Callable
from typing import Any

from django.db import connections


def record_statements(alias: str, call: Callable[[], object]) -> list[str]:
    """Run ``call`` and return its statements with their parameters filled in."""
    statements: list[str] = []

    def record(execute: Callable[..., Any], sql: str, params: Any, many: bool, context: dict[str, Any]) -> Any:
        statements.append(context["cursor"].mogrify(sql, params))
        return execute(sql, params, many, context)

    with connections[alias].execute_wrapper(record):
        call()
    return statements
