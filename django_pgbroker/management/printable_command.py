"""The base of every command, which keeps its error messages short and free of control characters."""

import codecs
import os
import sys
from io import TextIOWrapper
from typing import Any, NoReturn

from django.core.management.base import BaseCommand, CommandError, CommandParser, SystemCheckError

from django_pgbroker.domain.errors import shorten_message
from django_pgbroker.domain.text import make_lines_printable
from django_pgbroker.runtime.tracing import flush_spans
from django_pgbroker.tenancy import ALL_TENANTS, unless_active


class PrintableCommand(BaseCommand):
    """The base of every command. It shortens error messages and removes their control characters.

    Errors quote arguments and stored names, which can be huge or contain escape sequences.
    """

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> CommandParser:
        parser = super().create_parser(prog_name, subcommand, **kwargs)
        # Django has no hook for the parser class.
        parser.__class__ = PrintableParser
        return parser

    def run_from_argv(self, argv: list[str]) -> None:
        _print_utf8_as_fallback()
        try:
            super().run_from_argv(argv)
        finally:
            self.before_exit()

    def before_exit(self) -> None:
        """Called only if the command has its own process, so not by ``call_command()``."""
        flush_spans()

    def execute(self, *args: Any, **options: Any) -> Any:
        try:
            with unless_active(ALL_TENANTS):
                return super().execute(*args, **options)
        except SystemCheckError:
            raise  # Django has formatted it with tabs and colors.
        except CommandError as error:
            error.args = (_clean(str(error)),)
            raise


class PrintableParser(CommandParser):
    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        given = sys.argv[1:] if args is None else args
        options, rest = super().parse_known_args([read_utf8(each) for each in given], namespace)
        if getattr(options, "pythonpath", None):
            options.pythonpath = read_path(options.pythonpath)
        return options, rest

    def error(self, message: str) -> NoReturn:  # type: ignore[misc]
        super().error(_clean(message))


def read_utf8(text: str) -> str:
    """Decode the bytes that the locale's encoding could not decode, as with ``LC_ALL=C``, if they are valid UTF-8."""
    try:
        return text.encode("utf-8", "surrogateescape").decode()
    except UnicodeError:
        return text


def read_path(text: str) -> str:
    """Undo ``read_utf8()`` for a path, which Python encodes with the locale's encoding."""
    try:
        os.fsencode(text)
    except UnicodeEncodeError:
        return os.fsdecode(text.encode("utf-8", "surrogateescape"))
    return text


def _print_utf8_as_fallback() -> None:
    """Print the characters that the locale's encoding lacks as UTF-8, instead of failing after the action is done."""

    def encode(error: Any) -> tuple[bytes, int]:
        return error.object[error.start : error.end].encode("utf-8", "backslashreplace"), error.end

    if isinstance(sys.stdout, TextIOWrapper) and codecs.lookup(sys.stdout.encoding).name != "utf-8":
        codecs.register_error("pgbroker_utf8", encode)
        sys.stdout.reconfigure(errors="pgbroker_utf8")


def _clean(message: str) -> str:
    return make_lines_printable(shorten_message(message))
