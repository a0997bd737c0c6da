"""Decide which files in ``PAYLOAD_STORAGE`` a database may delete. Its copies share the storage and the folder.

A physical copy can't tell itself from the original, and only the start time of its server is sure to differ. So a file
belongs to one run of one database, and a restart counts as a copy. Each database also writes a report of the files that
it uses. A file can be deleted if no other database reports it, and it is either this database's own or has expired.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property

from django.core.files.base import ContentFile

from django_pgbroker.runtime.payloads import FILE_NAME, delete_file, list_folders, list_names, using_storage
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.payloads import find_folder

#: A report, and a file that no report lists, are respected for this long.
EXPIRY_SECONDS = 30 * 86_400

#: A database needn't report its own file before this age.
REPORTED_AFTER_SECONDS = 86_400

_REPORT = re.compile(r"(?P<owner>[0-9a-f]+)-(?P<time>\d{1,18})\w*\.txt")


class PayloadFile:
    """A file's name, with the IDs of its job and transaction, the database that wrote it, and when it did."""

    def __init__(self, parts: re.Match[str]) -> None:
        self.name = parts[0]
        self.job_id, self.transaction = int(parts["job"]), int(parts["transaction"])
        self.owner, self.written_at = parts["owner"], int(parts["time"] or 0)


class SharedFolder:
    """The folder as one database sees it at one time. Times come from the server, never from a test's clock."""

    def __init__(self, gateway: Gateway | CallerGateway) -> None:
        self.path, self._owner, self._now, self.horizon = find_folder(gateway)
        self._reports = f"{self.path}-reports"

    def list_files(self) -> Iterator[PayloadFile]:
        return filter(None, [self.parse(f"{self.path}/{name}") for name in list_names(self.path)])

    def list_former_files(self) -> Iterator[PayloadFile]:
        """Return the files of releases before 0.7.0. Their folders' names start with the name of this one."""
        root = self.path.partition("/")[0]
        paths = [f"{root}/{name}" for name in sorted(list_folders(root))]
        former = [path for path in paths if path.startswith(self.path) and path not in (self.path, self._reports)]
        names = [f"{path}/{name}" for path in former for name in list_names(path)]
        return map(PayloadFile, filter(None, map(FILE_NAME.fullmatch, names)))

    def parse(self, name: str) -> PayloadFile | None:
        """Return ``None`` for a name outside the folder, such as that of a release before 0.7.0."""
        parts = FILE_NAME.fullmatch(name)
        return PayloadFile(parts) if parts and parts["owner"] and name.startswith(f"{self.path}/") else None

    def is_own(self, file: PayloadFile) -> bool:
        return file.owner == self._owner

    def needs_report(self, file: PayloadFile) -> bool:
        return not self.is_own(file) or self._now - file.written_at >= REPORTED_AFTER_SECONDS

    def may_delete(self, name: str) -> bool:
        """Return whether no other database can need a file. The caller checks that this one doesn't."""
        file = self.parse(name)
        if file is None or not (self.is_own(file) or self._has_expired(file.written_at)):
            return False
        return name not in self._used_by_others

    def report(self, names: Iterable[str]) -> None:
        """Replace this database's report, and delete the expired ones of others."""
        reports, written = self._list_reports(), None
        if text := "\n".join(names):
            with using_storage() as storage:
                written = storage.save(f"{self._reports}/{self._owner}-{self._now}.txt", ContentFile(text.encode()))
        for name, (owner, time) in reports.items():
            if name != written and (owner == self._owner or self._has_expired(time)):
                delete_file(name)

    @cached_property
    def _used_by_others(self) -> set[str]:
        """A report that vanishes has been replaced, so the listing is repeated."""
        used: set[str] = set()
        read: set[str] = set()
        while unread := {name: each for name, each in self._list_reports().items() if name not in read}:
            read.update(unread)
            for name, (owner, time) in unread.items():
                if owner != self._owner and not self._has_expired(time):
                    with using_storage() as storage, suppress(FileNotFoundError), storage.open(name) as file:
                        used.update(str(file.read(), "utf-8").split())
        return used

    def _list_reports(self) -> dict[str, tuple[str, int]]:
        found = filter(None, map(_REPORT.fullmatch, list_names(self._reports)))
        return {f"{self._reports}/{each[0]}": (each["owner"], int(each["time"])) for each in found}

    def _has_expired(self, time: int) -> bool:
        return self._now - time >= EXPIRY_SECONDS
