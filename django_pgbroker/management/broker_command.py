"""The base class for commands with subcommands, examples in ``--help`` and standard exit codes."""

import os
import sys
from argparse import SUPPRESS, Namespace, RawDescriptionHelpFormatter
from collections.abc import Callable
from textwrap import fill
from typing import Any

from django.core.management.base import CommandError, CommandParser
from django.db import Error, connections

from django_pgbroker.domain.errors import (
    ErrorGroupNotFound,
    GroupNotFound,
    JobFinished,
    JobNotFound,
    NotPermitted,
    PgbrokerError,
    ScheduleNotFound,
    VerbRefused,
)
from django_pgbroker.domain.names import suggest
from django_pgbroker.management.database_command import DatabaseCommand, add_database_option
from django_pgbroker.management.database_words import tell_refusal, write_lines
from django_pgbroker.management.exit_codes import BROKEN_PIPE, EXIT_CODES_HELP, INTERRUPTED, ExitCode
from django_pgbroker.management.printable_command import PrintableParser
from django_pgbroker.operations.databases import committing

type Run = Callable[[Namespace], None]


class BrokerCommand(DatabaseCommand):
    """A command that has subcommands or implements ``run()``.

    Subclasses call ``add_subcommand()`` and ``add_read_options()`` in ``add_arguments()``. Errors from django_pgbroker
    and the database become a ``CommandError`` with an exit code.
    """

    #: The examples that ``--help`` shows below the options.
    examples = ""

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> CommandParser:
        """Add examples and exit codes to ``--help``."""
        parser = super().create_parser(prog_name, subcommand, epilog=_write_epilog(self.examples), **kwargs)
        parser.description = fill(self.help)
        parser.formatter_class = RawDescriptionHelpFormatter
        return parser

    def add_subcommand(
        self, parser: CommandParser, name: str, run: Run, purpose: str, examples: str = ""
    ) -> CommandParser:
        """Add a subcommand that calls ``run`` with the parsed options, and return its parser.

        ``purpose`` is one sentence for ``--help``, and ``examples`` has one command per line.
        """
        if not hasattr(parser, "pgbroker_subcommands"):
            parser.pgbroker_subcommands = parser.add_subparsers(  # type: ignore[attr-defined]
                title="subcommands", metavar="SUBCOMMAND", required=True, parser_class=PrintableParser
            )
        subparser: CommandParser = parser.pgbroker_subcommands.add_parser(  # type: ignore[attr-defined]
            name,
            help=purpose,
            description=fill(purpose),
            epilog=_write_epilog(examples),
            formatter_class=RawDescriptionHelpFormatter,
        )
        subparser.set_defaults(run=run)
        _add_common_options(subparser)
        return subparser

    def add_read_options(self, parser: CommandParser) -> None:
        """Add ``--json`` and ``--database``."""
        parser.add_argument("--json", action="store_true", help="Print one JSON object instead of text.")
        add_database_option(parser)

    def run(self, options: Namespace) -> None:
        """Run a command that has no subcommands."""
        raise NotImplementedError

    def handle_database(self, *_args: Any, **options: Any) -> None:
        """Run the subcommand or the command, and convert errors to a ``CommandError`` with the right exit status."""
        run: Run = options.pop("run", self.run)
        try:
            _check_alias(options["database"])
            with committing(options["database"]):
                run(Namespace(**options))
        except NotPermitted as error:
            raise CommandError(write_lines(error), returncode=ExitCode.NOT_PERMITTED) from error
        except (ErrorGroupNotFound, JobNotFound, JobFinished, GroupNotFound, ScheduleNotFound, VerbRefused) as error:
            raise CommandError(write_lines(error), returncode=ExitCode.NOTHING) from error
        except PgbrokerError as error:
            raise CommandError(write_lines(error)) from error
        except Error as error:
            raise CommandError(tell_refusal(options["database"], error)) from error

    def run_from_argv(self, argv: list[str]) -> None:
        """Exit quietly on Ctrl-C, or when the reader of a pipe, such as ``head``, closes it."""
        try:
            super().run_from_argv(argv)
            self.stdout.flush()
        except BrokenPipeError:
            # Python flushes stdout again at exit, which would print another error.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            sys.exit(BROKEN_PIPE)
        except KeyboardInterrupt:
            sys.exit(INTERRUPTED)


def _check_alias(alias: str) -> None:
    if alias not in connections.settings:
        raise CommandError(
            f"--database: {alias!r} is not an alias in DATABASES. {suggest(alias, connections.settings)}".rstrip()
        )
    if connections[alias].vendor != "postgresql":
        raise CommandError(f"--database: {alias!r} uses {connections[alias].vendor}, but pgbroker requires PostgreSQL.")


def _add_common_options(parser: CommandParser) -> None:
    """Accept Django's standard options after a subcommand too, without resetting values given before it."""
    for option in ("--settings", "--pythonpath"):
        parser.add_argument(option, default=SUPPRESS, help=SUPPRESS)
    for option in ("--traceback", "--no-color", "--force-color", "--skip-checks"):
        parser.add_argument(option, action="store_true", default=SUPPRESS, help=SUPPRESS)


def _write_epilog(examples: str) -> str:
    return "\n".join(["examples:", *(f"  {line}" for line in examples.strip().splitlines()), "", EXIT_CODES_HELP])
