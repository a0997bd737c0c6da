"""Turn the parameters of an action into command-line arguments, and read their values."""

import sys
from argparse import ArgumentTypeError, Namespace
from collections.abc import Callable
from datetime import timedelta
from json import JSONDecodeError
from typing import Any

from django.core.management.base import CommandParser

from django_pgbroker.domain.action_types import Action, Kind, Parameter
from django_pgbroker.domain.payload import read_json
from django_pgbroker.management.options.common import TIME_HELP, parse_time_or_duration
from django_pgbroker.operations.enqueue.input_limit import find_input_limit


def _read_stdin() -> str:
    """Read stdin as UTF-8, which JSON uses regardless of the locale."""
    limit = find_input_limit()
    data: bytes | str = getattr(sys.stdin, "buffer", sys.stdin).read(limit + 1)
    if len(data) > limit:
        raise ArgumentTypeError(f"stdin has more than {limit:,} bytes. Pass a reference to the data instead.")
    return data if isinstance(data, str) else data.decode("utf-8-sig")


def _read_json(text: str) -> Any:
    try:
        return read_json(_read_stdin() if text == "-" else text)
    except JSONDecodeError as error:
        raise ArgumentTypeError(
            f"Invalid JSON: {error}. Strings and keys need double quotes, such as '{{\"order_id\": 7}}'."
        ) from None
    except ValueError as error:
        raise ArgumentTypeError(f"Invalid JSON: {error}.") from None


def _read_arguments(text: str) -> dict[str, Any]:
    value = _read_json(text)
    if not isinstance(value, dict):
        raise ArgumentTypeError("Expected a JSON object of keyword arguments, such as '{\"order_id\": 7}'.")
    return value


def _read_priority(text: str) -> int | str:
    return int(text) if text.lstrip("-").isdecimal() else text


_STDIN_HELP = "Use - to read it from stdin."
_FUTURE_TIME_HELP = f"Pass {TIME_HELP} from now."

#: The parser, the metavar and the additional help text of each kind that takes a value.
_KINDS: dict[Kind, tuple[Callable[[str], Any], str, str]] = {
    Kind.INTEGER: (int, "N", ""),
    Kind.NUMBER: (float, "N", ""),
    Kind.NAME: (str, "NAME", ""),
    Kind.LONG_TEXT: (str, "TEXT", ""),
    Kind.QUEUE: (str, "QUEUE", ""),
    Kind.TENANT: (str, "NAME", ""),
    Kind.PRIORITY: (_read_priority, "PRIORITY", ""),
    Kind.JSON: (_read_json, "JSON", _STDIN_HELP),
    Kind.ARGUMENTS: (_read_arguments, "JSON", _STDIN_HELP),
    Kind.TIME: (parse_time_or_duration, "WHEN", _FUTURE_TIME_HELP),
    Kind.START: (parse_time_or_duration, "WHEN", _FUTURE_TIME_HELP),
}


def add_parameter(parser: CommandParser, parameter: Parameter) -> None:
    """Add the option or positional argument for a parameter."""
    flag = parameter.flag or f"--{parameter.name.replace('_', '-')}"
    if parameter.kind is Kind.FLAG:
        parser.add_argument(flag, action="store_true", help=parameter.help)
        return
    read, metavar, hint = _KINDS[parameter.kind]
    default = "Defaults to %(default)r." if parameter.default else ""
    options: dict[str, Any] = {"help": " ".join(filter(None, (parameter.help, hint, default)))}
    if flag.startswith("--"):
        options |= {"default": parameter.default, "required": parameter.required and parameter.default is None}
    parser.add_argument(flag, type=read, metavar=metavar, **options)


def read_parameters(action: Action, options: Namespace) -> dict[str, Any]:
    """Return the keyword arguments for the action's function."""
    values = {}
    for parameter in action.parameters:
        value = getattr(options, parameter.flag.removeprefix("--").replace("-", "_") or parameter.name)
        if parameter.kind is Kind.START:
            values["delay" if isinstance(value, timedelta) else "run_at"] = value
        else:
            values[parameter.name] = value
    return values
