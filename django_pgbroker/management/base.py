"""The base classes of the commands.

``PrintableCommand`` cleans up error messages, ``DatabaseCommand`` chooses the databases to run in, and
``BrokerCommand`` adds subcommands and exit codes.
"""

import os
import sys
from argparse import SUPPRESS, ArgumentParser, Namespace, RawDescriptionHelpFormatter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from io import TextIOWrapper
from textwrap import fill
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser, SystemCheckError
from django.db import Error, connections

from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.domain.errors import (
    ActionRefused,
    ConfigurationError,
    ErrorGroupNotFound,
    GroupNotFound,
    JobFinished,
    JobNotFound,
    NotPermitted,
    PgbrokerError,
    ScheduleNotFound,
    shorten_message,
)
from django_pgbroker.domain.names import OUTBOX_QUEUE, suggest
from django_pgbroker.domain.text import make_lines_printable
from django_pgbroker.domain.validation import parse_id
from django_pgbroker.management.errors import (
    BROKEN_PIPE,
    EXIT_CODES_HELP,
    INTERRUPTED,
    ExitCode,
    describe_database_error,
    printable_message,
)
from django_pgbroker.management.output.text import DatabaseOutput, write_json
from django_pgbroker.operations.databases import committing
from django_pgbroker.registry import explain_import_error, registry
from django_pgbroker.runtime.tracing import flush_spans
from django_pgbroker.tenancy import ALL_TENANTS, unless_active


class PrintableCommand(BaseCommand):
    """The base of every command. It shortens error messages and removes their control characters.

    Errors quote arguments and stored names, which can be huge or contain escape sequences.
    """

    #: The text that ``--help`` shows below the options, with its line breaks, such as the format of the JSON output.
    epilog = ""
    #: Whether the command stops if one of Celery's task modules can't be imported.
    needs_all_job_types = True

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> CommandParser:
        if self.epilog:
            kwargs |= {"epilog": self.epilog, "formatter_class": RawDescriptionHelpFormatter}
        return super().create_parser(prog_name, subcommand, **kwargs)

    def run_from_argv(self, argv: list[str]) -> None:
        if isinstance(sys.stdout, TextIOWrapper):  # An action must not fail to print its outcome after it is done.
            sys.stdout.reconfigure(errors="backslashreplace")
        try:
            super().run_from_argv(argv)
        finally:
            self.before_exit()

    def before_exit(self) -> None:
        """Called only if the command has its own process, so not by ``call_command()``."""
        flush_spans()

    def execute(self, *args: Any, **options: Any) -> Any:
        _refuse_inline()
        try:
            with unless_active(ALL_TENANTS), nullcontext() if self.needs_all_job_types else self._warning_of_imports():
                return super().execute(*args, **options)
        except SystemCheckError:
            raise  # Django has formatted it with tabs and colors.
        except CommandError as error:
            error.args = (_clean(str(error)),)
            raise

    @contextmanager
    def _warning_of_imports(self) -> Iterator[None]:
        with registry.tolerating_import_errors() as errors:
            try:
                yield
            finally:
                for error in errors:
                    message = f"Celery tasks were treated as unknown job types. {explain_import_error(error)}"
                    self.stderr.write(_clean(message), self.style.WARNING)


def _refuse_inline() -> None:
    with suppress(ConfigurationError):  # The command reports invalid settings itself.
        if get_settings().inline:
            raise CommandError(
                "This command is not available with PGBROKER['INLINE'], which runs each job in the process that "
                "enqueues it and stores no jobs. To use it, turn INLINE off and use PostgreSQL."
            )


def _clean(message: str) -> str:
    return make_lines_printable(shorten_message(message))


def add_database_option(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--database",
        help="Use only this database alias. By default, the command follows PGBROKER['DATABASE'] and "
        "PGBROKER['QUEUE_DATABASES'].",
    )


class DatabaseCommand(PrintableCommand):
    """A command that chooses its databases if ``--database`` is not given, and runs once for each.

    Subclasses implement ``handle_database()``, which receives an alias as the option ``database``.
    """

    #: Whether to run once for each database. A subcommand sets this with ``parser.set_defaults()``.
    covers_all_databases = False
    #: The options that contain job or run group IDs.
    id_options: Sequence[str] = ()
    #: From best to worst. Finding nothing in one database is not a failure if the command succeeded in another.
    exit_statuses: Sequence[int] = (
        ExitCode.NOTHING,
        ExitCode.DONE,
        ExitCode.PARTIAL,
        ExitCode.NOT_PERMITTED,
        ExitCode.USAGE,
        ExitCode.ERROR,
    )

    def add_read_options(self, parser: CommandParser) -> None:
        """Add ``--json`` and ``--database``."""
        parser.add_argument("--json", action="store_true", help="Print one JSON object instead of text.")
        add_database_option(parser)

    def handle_database(self, *args: Any, **options: Any) -> None:
        raise NotImplementedError

    def handle(self, *_args: Any, **options: Any) -> None:
        try:
            aliases = [options["database"]] if options.get("database") else self.choose_databases(Namespace(**options))
        except PgbrokerError as error:
            raise CommandError(str(error), returncode=self.exit_statuses[-1]) from error
        if len(aliases) == 1:
            self.handle_database(**options | {"database": aliases[0]})
        else:
            self._handle_each(aliases, options)

    def choose_databases(self, options: Namespace) -> Sequence[str]:
        settings = get_settings()
        if not settings.has_several_databases or "database" not in options:
            return [settings.database]
        if getattr(options, "covers_all_databases", self.covers_all_databases):
            return settings.databases
        named = self.find_named_databases(options)
        if len(named) > 1:
            places = ", and ".join(f"{name} is in database {alias!r}" for alias, name in named.items())
            raise CommandError(f"This command uses one database, but {places}. Run it separately for each database.")
        if named:
            return list(named)
        alias = current_database()
        others = ", ".join(each for each in settings.databases if each != alias)
        self.stderr.write(f"Using database {alias!r}. Pass --database to select another: {others}.", str)
        return [alias]

    def find_named_databases(self, options: Namespace) -> dict[str, str]:
        """Map the database of each queue and ID on the command line to one of them, for the error message."""
        settings = get_settings()
        named = {settings.database_of_id(row_id): f"ID {row_id}" for row_id in self.find_ids(options)}
        if (queue := self.find_queue(options)) and queue != OUTBOX_QUEUE:
            named[settings.database_of(queue)] = f"queue {queue!r}"
        return named

    def find_ids(self, options: Namespace) -> list[int]:
        ids: list[int] = []
        for value in filter(None, map(vars(options).get, self.id_options)):
            ids += filter(None, map(parse_id, value if isinstance(value, list | tuple) else [value]))
        return ids

    def find_queue(self, options: Namespace) -> str | None:
        return getattr(options, "queue", None)

    def finish_json(self, merged: dict[str, Any], status: int) -> dict[str, Any]:
        """Adjust the merged JSON output of several databases, for keys that ``DatabaseOutput`` can't merge."""
        return merged

    def _handle_each(self, aliases: Sequence[str], options: dict[str, Any]) -> None:
        """Run the command in each database, even if it fails in one of them."""
        stdout = self.stdout
        self.stdout = output = DatabaseOutput(stdout, is_json=bool(options.get("json")))
        results: dict[str, dict[str, Any]] = {alias: {"exit_status": 0, "error": None} for alias in aliases}
        try:
            for alias, result in results.items():
                output.alias = alias
                try:
                    self.handle_database(**options | {"database": alias})
                except CommandError as error:
                    result.update(exit_status=error.returncode, error=str(error))
                except SystemExit as stop:
                    result.update(exit_status=stop.code)
        finally:
            self.stdout = stdout
        status = max((result["exit_status"] for result in results.values()), key=self.exit_statuses.index)
        if output.merged:
            write_json(stdout, self.finish_json(output.merged, status) | {"databases": results})
        if status:
            errors = [f"{alias}: {result['error']}" for alias, result in results.items() if result["error"]]
            raise CommandError("\n".join(errors), returncode=status) if errors else SystemExit(status)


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
        self, parser: CommandParser, name: str, run: Run, purpose: str, examples: Sequence[str] = ("",)
    ) -> CommandParser:
        """Add a subcommand that calls ``run`` with the parsed options, and return its parser.

        ``purpose`` is one sentence for ``--help``, and ``examples`` has the arguments of each example.
        """
        command = f"manage.py {self.__module__.rpartition('.')[2]} {name}"
        if not hasattr(parser, "pgbroker_subcommands"):
            parser.pgbroker_subcommands = parser.add_subparsers(  # type: ignore[attr-defined]
                title="subcommands", metavar="SUBCOMMAND", required=True
            )
        subparser: CommandParser = parser.pgbroker_subcommands.add_parser(  # type: ignore[attr-defined]
            name,
            help=purpose,
            description=fill(purpose),
            epilog=_write_epilog("\n".join(f"{command} {each}".rstrip() for each in examples)),
            formatter_class=RawDescriptionHelpFormatter,
            allow_abbrev=False,  # Otherwise --force would mean --force-color where there is no such option.
        )
        subparser.set_defaults(run=run)
        _add_common_options(subparser)
        return subparser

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
            raise CommandError(printable_message(error), returncode=ExitCode.NOT_PERMITTED) from error
        except (ErrorGroupNotFound, JobNotFound, JobFinished, GroupNotFound, ScheduleNotFound, ActionRefused) as error:
            raise CommandError(printable_message(error), returncode=ExitCode.NOTHING) from error
        except PgbrokerError as error:
            raise CommandError(printable_message(error)) from error
        except Error as error:
            raise CommandError(describe_database_error(options["database"], error)) from error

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
