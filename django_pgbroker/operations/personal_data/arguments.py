"""Read and match job arguments for export and erasure, including encrypted ones and those in payload files."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from typing import Any

from django.db import Error

from django_pgbroker.domain.action_report import MAX_NAMED
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY
from django_pgbroker.domain.personal_data.audit import as_dict
from django_pgbroker.models import Tenant
from django_pgbroker.operations.personal_data.request import Request
from django_pgbroker.runtime.encryption import decrypt_arguments, redact_arguments
from django_pgbroker.runtime.payloads import read_payload


class Problems:
    """The objects that an export or erasure could not handle. All are counted and the first ones are described."""

    def __init__(self) -> None:
        self.count = 0
        self.described: dict[str, str] = {}

    def add(self, name: str, reason: str) -> None:
        if name not in self.described:
            self.count += 1
            if len(self.described) < MAX_NAMED:
                self.described[name] = reason

    def include(self, other: "Problems", prefix: str = "") -> None:
        self.count += other.count
        self.described |= {prefix + name: reason for name, reason in other.described.items()}

    @contextmanager
    def catching(self, name: str) -> Iterator[None]:
        """Record an error from an encryption key or from the storage, which can raise any exception."""
        try:
            yield
        except Error:
            raise
        except Exception as error:
            reason = (
                str(error) if isinstance(error, PgbrokerError) else f"PAYLOAD_STORAGE raised {type(error).__name__}."
            )
            self.add(name, reason)

    def as_json(self) -> dict[str, Any]:
        described = [{"object": name, "why": reason} for name, reason in self.described.items()]
        return {"problem_count": self.count, "problems": described}


class ArgumentReader:
    """Reads and matches stored arguments. In both methods, ``name`` identifies the row in the list of problems."""

    def __init__(self, request: Request) -> None:
        self.problems = Problems()
        self._match = request.match
        tenants = Tenant.objects.using(request.gateway.alias)
        self._tenant_name = lru_cache(4096)(lambda tenant_id: tenants.get(pk=tenant_id).name)

    def is_match(self, name: str, stored: Any, tenant_id: int) -> bool:
        """Return whether the arguments match. Only read a file or decrypt if that could reveal a match."""
        if self._match is None or self._match.is_in(stored):
            return True
        with self.problems.catching(name):
            if FILE_KEY in as_dict(stored) and self._match.names.isdisjoint(stored):
                stored = _load(stored)
            if not self._match.names.isdisjoint(as_dict(as_dict(stored).get(ENCRYPTED_KEY))):
                stored = decrypt_arguments(stored, self._tenant_name(tenant_id))
        return self._match.is_in(stored)

    def read(self, name: str, stored: Any, tenant_id: int, job_type: str | None, *, reveal: bool) -> Any:
        """Return the complete arguments, or as much of them as is readable."""
        with self.problems.catching(name):
            stored = _load(stored)
            if reveal:
                return decrypt_arguments(stored, self._tenant_name(tenant_id))
        return redact_arguments(stored, job_type)


def _load(stored: Any) -> Any:
    return json.loads(read_payload(json.dumps(stored))) if FILE_KEY in as_dict(stored) else stored
