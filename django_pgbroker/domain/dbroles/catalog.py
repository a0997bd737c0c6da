"""The roles, owners, grants and policies that were read from a database, for comparison with the declaration."""

from collections.abc import Sequence
from typing import NamedTuple

from django_pgbroker.domain.dbroles.policies import MARKER_FUNCTION

#: ``apply`` puts this comment on the schema, so that an unrelated role named ``app_owner`` is not mistaken for ours.
SCHEMA_COMMENT = "Managed by pgbroker_dbroles with the prefix "


class SchemaObject(NamedTuple):
    """The schema or an object in it. All names are quoted where SQL requires it.

    Attributes:
        kind: ``schema``, ``table``, ``sequence``, ``function`` or ``type``.
        name: Without the schema. A function's name includes its argument types.
        parent: The top-level table of a partition, or the table of an identity sequence.
        grants: The grantee, privilege, column and grant option of each grant, except the owner's.
        policies: The name, ``USING`` and ``WITH CHECK`` of each policy, and whether it is a permissive policy for all
            roles and commands.
    """

    kind: str
    name: str
    owner: str
    parent: str | None = None
    columns: Sequence[str] = ()
    grants: Sequence[tuple[str, str, str, bool]] = ()
    owner_has_all: bool = True
    has_rls: bool = False
    is_forced: bool = False
    policies: Sequence[tuple[str, str, str, bool]] = ()
    body: str | None = None
    is_definer: bool = False

    def __str__(self) -> str:
        return "schema pgbroker" if self.kind == "schema" else f"{self.kind} pgbroker.{self.name}"


class Role(NamedTuple):
    """A role, its attributes such as ``login``, and the roles that it inherits or can switch to, at any depth."""

    name: str
    attributes: Sequence[str] = ()
    member_of: Sequence[str] = ()


class Catalog(NamedTuple):
    prefix: str | None
    objects: list[SchemaObject]
    roles: dict[str, Role]

    @property
    def has_rls(self) -> bool:
        return any(each.name == MARKER_FUNCTION for each in self.objects)
