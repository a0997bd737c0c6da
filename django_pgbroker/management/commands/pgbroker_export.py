"""``manage.py pgbroker_export``: export the data of a tenant or a person."""

import os
from argparse import Namespace
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TextIO

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain.formatting import counted
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.management.personal_data_command import PersonalDataCommand
from django_pgbroker.operations.personal_data.export import export_data
from django_pgbroker.operations.personal_data.request import RequestReader


class Command(PersonalDataCommand):
    help = "Export the data of a tenant, or of the jobs with a given argument, to a JSON Lines file."
    examples = """
manage.py pgbroker_export --tenant acme --output acme.jsonl
manage.py pgbroker_export --match user_id=42 --output user.jsonl --reveal --reason 'request 1187'
"""

    def add_arguments(self, parser: CommandParser) -> None:
        super().add_arguments(parser)
        parser.add_argument("--output", required=True, metavar="FILE", help="Create this file. It must not exist.")
        parser.add_argument(
            "--reveal", action="store_true", help="Decrypt sensitive arguments instead of redacting them."
        )

    def run_request(self, options: Namespace, reader: RequestReader) -> None:
        requests = reader.read()
        try:
            with _create_private(Path(options.output)) as out:
                report = export_data(requests, out, reveal=options.reveal)
        except OSError as error:
            raise CommandError(
                f"Could not write {str(options.output)!r}: {error.strerror}. Choose another --output."
            ) from error
        self.write_report(options, report)
        if not report["is_complete"]:
            raise CommandError(
                f"The export may be incomplete: {counted(report['problem_count'], 'object')} could not be read.",
                returncode=ExitCode.PARTIAL,
            )
        if not report["rows"]:
            raise CommandError("No data matches. The file contains only the summary.", returncode=ExitCode.NOTHING)


@contextmanager
def _create_private(path: Path) -> Iterator[TextIO]:
    """Create a file that only its owner can read, and remove it if the block fails."""
    out = open(path, "x", encoding="utf-8", opener=partial(os.open, mode=0o600))  # noqa: SIM115
    try:
        with out:
            yield out
    except BaseException:
        path.unlink()
        raise
