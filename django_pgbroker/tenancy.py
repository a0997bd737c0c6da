"""The tenants that the current code acts for. ``runtime.db.tenant_cursors`` passes them on to PostgreSQL."""

from contextlib import AbstractContextManager
from contextvars import ContextVar, Token
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import WrongTenant, warn_caller
from django_pgbroker.domain.names import DEFAULT_TENANT, check_tenant_name


class Scope(NamedTuple):
    """No tenant, some tenants or all of them.

    Unless there is exactly one, new objects belong to ``default``. That is ``None`` in a chunk of several tenants.
    """

    names: tuple[str, ...] = ()
    is_all: bool = False
    default: str | None = DEFAULT_TENANT

    def includes(self, name: str) -> bool:
        return self.is_all or name in self.names

    @property
    def only(self) -> str | None:
        """The tenant, if there is exactly one."""
        return self.names[0] if len(self.names) == 1 else None


NO_TENANT = Scope()
ALL_TENANTS = Scope(is_all=True)

active_scope: ContextVar[Scope] = ContextVar("pgbroker_scope", default=NO_TENANT)


class Scoped:
    """Activate a scope for a block. ``contextmanager`` would also be a decorator, which coroutines would escape."""

    def __init__(self, scope: Scope) -> None:
        self._scope = scope
        self._tokens: list[Token[Scope]] = []

    def __enter__(self) -> None:
        self._tokens.append(active_scope.set(self._scope))

    def __exit__(self, *_: object) -> None:
        active_scope.reset(self._tokens.pop())


def tenant(name: str) -> AbstractContextManager[None]:
    """Act for a tenant inside a `with` block, in sync or async code.

    ```python
    with tenant("acme"):
        send_invoice.enqueue(invoice_id=7)
    ```

    New jobs, run groups, signals and schedules belong to the tenant, and those of other tenants aren't found. With
    `TENANCY` on, queries also run with the PostgreSQL setting `pgbroker.tenant`, which row-level security policies
    read. Blocks can be nested.
    """
    return Scoped(Scope((check_tenant_name(name),)))


def all_tenants() -> AbstractContextManager[None]:
    """Act for all tenants inside a `with` block. A database role that is only a producer sees no rows there."""
    return Scoped(ALL_TENANTS)


def current_tenant() -> str | None:
    """Return the name of the active tenant, or `None` unless exactly one is active."""
    return active_scope.get().only


def is_visible(name: str) -> bool:
    """Return whether the current code may find what belongs to a tenant. Without an active one, the policies decide."""
    names = active_scope.get().names
    return not names or name in names


def choose_tenant(given: str | None) -> str:
    """Return the tenant of a new object: the given one, then the active one, then the default."""
    if given is not None:
        return check_tenant_name(given)
    scope = active_scope.get()
    if scope.default is None:
        message = f"This chunk has jobs of several tenants, so {DEFAULT_TENANT!r} is used. Pass tenant=job.ctx.tenant."
        warn_caller(message)
    return scope.only or scope.default or DEFAULT_TENANT


def require_tenant(given: str | None) -> str:
    """As ``choose_tenant``. With ``TENANCY`` on, raise ``WrongTenant`` if that tenant isn't active."""
    name = choose_tenant(given)
    if get_settings().tenancy and not active_scope.get().includes(name):
        raise WrongTenant(f"The tenant {name!r} is not active. To act for it, use `with tenant({name!r}):`.")
    return name


def unless_active(scope: Scope) -> Scoped:
    """Activate ``scope`` only if the caller has no tenant, so that it never widens the caller's access."""
    active = active_scope.get()
    return Scoped(scope if active == NO_TENANT else active)


def scope_of_job(name: str | None) -> Scope:
    """Return the scope for the handler, hooks and signal receivers of a job that belongs to this tenant."""
    if not name:
        return NO_TENANT
    return Scope((name,)) if get_settings().tenancy else Scope(default=name)


def scope_of_chunk(names: set[str]) -> Scope:
    """Like ``scope_of_job()``. Only with ``TENANCY`` off can a chunk have jobs of several tenants."""
    return scope_of_job(min(names)) if len(names) == 1 else Scope(default=None)


def is_limited() -> bool:
    """Return whether ``TENANCY`` is on and the code acts for particular tenants."""
    return bool(active_scope.get().names) and get_settings().tenancy
