"""Remember the schedules that a working copy has declared, so that a worker with ``DEBUG`` syncs only the edits.

The database can't show whether a difference is a developer's edit or comes from older code. The record is a cache
beside the bytecode of the settings. Without it, such a worker only creates schedules.
"""

import json
import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from importlib.util import cache_from_source
from pathlib import Path
from typing import NamedTuple

from django.conf import ENVIRONMENT_VARIABLE, settings
from django.db import connections

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.schedules.declared import DeclaredSchedule
from django_pgbroker.operations.schedules.sync_report import SyncReport


class _Entry(NamedTuple):
    definition: str
    #: False if only another process's ``migrate`` has declared it, which may have been the deploy of newer code.
    is_removable: bool


#: What this process has synced, by the path of the record.
_synced: dict[Path, dict[tuple[str, str], _Entry]] = {}


class WorkingCopy:
    """The declared schedules as of this working copy's last sync of a database."""

    def __init__(self, alias: str) -> None:
        self._path = _find_path(alias)
        self._entries = _synced.get(self._path) or self._read()

    def has_edited(self, declared: DeclaredSchedule) -> bool:
        if self._entries is None:
            return False
        entry = self._entries.get((declared.tenant, declared.name))
        return entry is None or entry.definition != _hash(declared.spec.as_json())

    def may_remove(self, key: tuple[str, str]) -> bool:
        return bool(self._entries and key in self._entries and self._entries[key].is_removable)

    def remember(self, declared: Iterable[DeclaredSchedule], report: SyncReport, *, is_worker: bool) -> None:
        """Record a sync. The edit of a schedule that it skipped stays an edit."""
        skipped = {*report.held, *report.refused}
        entries = {key: entry for key, entry in (self._entries or {}).items() if key[1] in skipped}
        for each in declared:
            if each.name not in skipped:
                entries[each.tenant, each.name] = _Entry(_hash(each.spec.as_json()), is_removable=True)
        _synced[self._path] = entries
        if settings.DEBUG:
            rows = [[*key, entry.definition, is_worker or self.may_remove(key)] for key, entry in entries.items()]
            with suppress(OSError):
                self._path.parent.mkdir(parents=True, exist_ok=True)
                temporary = self._path.with_suffix(f".{os.getpid()}")
                temporary.write_text(json.dumps(rows))
                temporary.replace(self._path)

    def _read(self) -> dict[tuple[str, str], _Entry] | None:
        with suppress(OSError, TypeError, ValueError):
            return {(tenant, name): _Entry(*entry) for tenant, name, *entry in json.loads(self._path.read_text())}
        return None


def _find_path(alias: str) -> Path:
    module = sys.modules.get(os.environ.get(ENVIRONMENT_VARIABLE, "__main__"))
    source = str(Path(getattr(module, "__file__", None) or "settings.py").absolute())
    database = [connections[alias].settings_dict[name] for name in ("HOST", "PORT", "NAME")]
    key = _hash([source, database, get_settings().schedule_owner])
    return Path(cache_from_source(source)).with_name(f"pgbroker-schedules-{key}.json")


def _hash(value: object) -> str:
    return sha256(json.dumps(value, sort_keys=True, default=str).encode()).hexdigest()[:16]
