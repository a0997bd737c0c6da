"""Django's standard command options work before and after a subcommand."""

import pytest
from django.core.management import load_command_class

PARSER = load_command_class("django_pgbroker", "pgbroker_jobs").create_parser("manage.py", "pgbroker_jobs")


@pytest.mark.parametrize(
    ("option", "name", "value"),
    [
        (["--settings", "shop.settings"], "settings", "shop.settings"),
        (["--pythonpath", "/srv"], "pythonpath", "/srv"),
        (["--traceback"], "traceback", True),
        (["--no-color"], "no_color", True),
        (["--skip-checks"], "skip_checks", True),
    ],
)
def test_option_is_accepted_before_and_after_the_subcommand(option: list[str], name: str, value: object):
    before, after = (
        PARSER.parse_args(arguments) for arguments in ([*option, "show", "7"], ["show", "7", *option])
    )  # fmt: skip
    assert (getattr(before, name), getattr(after, name)) == (value, value)
    assert getattr(PARSER.parse_args(["show", "7"]), name) != value
