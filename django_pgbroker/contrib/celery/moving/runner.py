"""Check a move's arguments, and run it in its direction."""

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import is_pgbroker_url, using_any_app
from django_pgbroker.contrib.celery.job_types import find_job_type, import_tasks
from django_pgbroker.contrib.celery.moving.inbound import move_in
from django_pgbroker.contrib.celery.moving.move import Left, Move, MoveInProgress, read_broker
from django_pgbroker.contrib.celery.moving.outbound import move_out
from django_pgbroker.contrib.celery.queues import load_default_name
from django_pgbroker.domain.errors import ActionRefused, InvalidOption, NotPermitted
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.setup.installation import require_installed
from django_pgbroker.store.personal_data.lookup import inspect_access


def run_move(move: Move, source: str, target: str, *, takes_unacked: bool) -> None:
    """One of the URLs must be ``pgbroker://``. The app's own broker URL can be either."""
    is_inbound = is_pgbroker_url(target)
    with using_any_app() as app:
        broker = read_broker(source if is_inbound else target)
        if takes_unacked and not (is_inbound and broker.kind == "redis"):
            raise InvalidOption("--unacked only applies if the source is Redis. Remove it.")
        for alias in get_settings().databases:
            _check_database(alias, is_source=not is_inbound)
        import_tasks(app)
        for name in list(app.tasks):  # Reclaiming a job depends on its type.
            find_job_type(name)
        load_default_name()
        try:
            if is_inbound:
                move_in(move, broker, takes_unacked=takes_unacked)
            else:
                move_out(move, broker)
        except MoveInProgress as error:
            move.left.append(Left(str(error)))


def _check_database(alias: str, *, is_source: bool) -> None:
    require_installed(alias)
    gateway = open_caller_gateway(alias)
    if gateway.is_in_transaction:
        raise ActionRefused("A rollback would lose or repeat tasks. Run this command outside transaction.atomic().")
    if is_source and not (access := inspect_access(gateway)).sees_all_tenants:
        raise NotPermitted(
            f"The role {access.role!r} cannot see all tenants in the database {alias!r}, so it would miss tasks. Use "
            "the login that runs migrations, with PGBROKER['TENANCY'] set to True."
        )
