"""``manage.py pgbroker_holds``: place, release and list legal holds."""

from argparse import Namespace

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.management.action_command import system_actor_name
from django_pgbroker.management.base import BrokerCommand
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.management.output.text import format_time, write_json, write_rows
from django_pgbroker.operations.actors import read_actor
from django_pgbroker.operations.personal_data.holds import list_holds, set_hold

_COLUMNS = ("tenant", "placed_at", "placed_by", "reason")


class Command(BrokerCommand):
    covers_all_databases = True
    help = "Place, release and list legal holds, which keep a tenant's data from being erased."
    examples = "manage.py pgbroker_holds place acme --reason 'case 2291'\nmanage.py pgbroker_holds list"

    def add_arguments(self, parser: CommandParser) -> None:
        self.add_read_options(self.add_subcommand(parser, "list", self._list, "List the legal holds."))
        for name, purpose in (
            ("place", "Place a legal hold on a tenant. This also pauses retention for its history."),
            ("release", "Release a tenant's legal hold."),
        ):
            examples = ["acme --reason 'case 2291'"]
            subparser = self.add_subcommand(parser, name, self._change, purpose, examples)
            subparser.set_defaults(is_held=name == "place")
            subparser.add_argument("tenant", metavar="TENANT", help="The tenant's name.")
            subparser.add_argument(
                "--reason", metavar="TEXT", help="Record this reason (required, up to 200 characters)."
            )
            self.add_read_options(subparser)

    def _list(self, options: Namespace) -> None:
        holds = list_holds(options.database)
        if options.json:
            write_json(self.stdout, {"holds": [{name: getattr(hold, name) for name in _COLUMNS} for hold in holds]})
        else:
            rows = [(hold.tenant, format_time(hold.placed_at), hold.placed_by, hold.reason) for hold in holds]
            write_rows(self.stdout, _COLUMNS, rows, "No tenant is under a legal hold.", full_width=True)

    def _change(self, options: Namespace) -> None:
        tenant, is_held = options.tenant, options.is_held
        actor = read_actor(system_actor_name(), "command", options.reason)
        is_changed = set_hold(options.database, actor, tenant, is_held=is_held)
        if options.json:
            write_json(self.stdout, {"tenant": tenant, "is_held": is_held, "changed": int(is_changed)})
        elif is_changed and is_held:
            self.stdout.write(f"Placed a legal hold on tenant {tenant!r}. Retention now keeps its history.")
        elif is_changed:
            self.stdout.write(f"Released the legal hold on tenant {tenant!r}.")
        if not is_changed:
            status = "already" if is_held else "not"
            raise CommandError(f"Tenant {tenant!r} is {status} under a legal hold.", returncode=ExitCode.NOTHING)
