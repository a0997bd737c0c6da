"""``manage.py pgbroker_reencrypt``: encrypt stored sensitive arguments with the first key."""

from argparse import Namespace

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.formatting import counted
from django_pgbroker.management.action_command import system_actor_name
from django_pgbroker.management.base import BrokerCommand
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.management.options.common import parse_id
from django_pgbroker.management.output.text import write_json
from django_pgbroker.operations.actions.reencrypt import Reencryption
from django_pgbroker.operations.actors import read_actor


class Command(BrokerCommand):
    covers_all_databases = True
    help = (
        "Encrypt the sensitive arguments of all jobs and schedules with the first key in ENCRYPTION_KEYS, so that "
        "you can remove older keys. It is safe to interrupt and repeat."
    )
    examples = """
manage.py pgbroker_reencrypt
manage.py pgbroker_reencrypt --after 4711
"""

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--after", type=parse_id, default=0, metavar="ID", help="Continue after this job ID.")
        self.add_read_options(parser)

    def run(self, options: Namespace) -> None:
        settings = get_settings()
        # --after only applies to the database that issued the ID.
        is_other = options.database in set(settings.databases) - {settings.database_of_id(options.after)}
        after = 0 if is_other else options.after
        work = Reencryption(read_actor(system_actor_name(), "command", None), options.database, after)
        try:
            work.run()
        except BaseException:
            if work.last_id:
                self.stderr.write(f"Stopped early. To continue, pass --after {work.last_id}.")
            raise
        if options.json:
            skipped = [{"reason": reason, "count": count} for reason, count in work.skipped.items()]
            write_json(self.stdout, {"jobs": work.jobs, "schedules": work.schedules, "skipped": skipped})
        else:
            self.stdout.write(f"Re-encrypted {counted(work.jobs, 'job')} and {counted(work.schedules, 'schedule')}.")
            for reason, count in work.skipped.items():
                self.stdout.write(f"Skipped {count:,}: {reason}")
        if work.skipped:
            raise CommandError("The skipped values may still need an older key.", returncode=ExitCode.PARTIAL)
