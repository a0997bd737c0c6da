"""Combine the output of a command that runs once for each database."""

import json
from collections.abc import Sequence
from io import StringIO
from typing import Any

from django.core.management.base import OutputWrapper


class DatabaseOutput(OutputWrapper):
    """Replaces ``stdout``. Text gets a heading for each database, and JSON objects are merged into ``merged``."""

    def __init__(self, out: OutputWrapper, *, is_json: bool) -> None:
        super().__init__(StringIO())
        self.alias = ""
        self.merged: dict[str, Any] = {}
        self._target, self._is_json = out, is_json
        self._last_alias = ""

    def isatty(self) -> bool:
        return self._target.isatty()

    def write(self, msg: str = "", *args: Any, **kwargs: Any) -> None:  # type: ignore[override]
        if self._is_json:
            self.merged = _merge("", self.merged, json.loads(msg), self.alias)
            return
        if self._last_alias != self.alias:
            self._target.write(("\n" if self._last_alias else "") + f"Database {self.alias!r}:")
        self._last_alias = self.alias
        self._target.write(msg, *args, **kwargs)

    def write_piped_table(self, header: str, rows: Sequence[str]) -> None:
        """Scripts get a single table, with the database in the last column."""
        if not self._last_alias:
            self._target.write(f"{header}\tdatabase")
        self._last_alias = self.alias
        for row in rows:
            self._target.write(f"{row}\t{self.alias}")


def _merge(key: str, old: Any, new: Any, alias: str) -> Any:
    """Join lists, add counts, and keep the highest duration or rate. A flag must be true in every database."""
    if isinstance(new, dict):
        old = old or {}
        return old | {name: _merge(name, old.get(name), value, alias) for name, value in new.items()}
    if isinstance(new, list):
        old = old or []
        items = [each | {"database": alias} if isinstance(each, dict) else each for each in new]
        return old + [each for each in items if each not in old]
    if old is None or new is None or isinstance(new, str):
        return new if old is None else old
    if isinstance(new, bool):
        return old and new
    return max(old, new) if isinstance(new, float) or key.endswith("_seconds") else old + new
