"""Run the examples in the help of every command and subcommand, and write the results to ``results.json``."""

import json
import re
import shlex
import sys
import traceback
from io import StringIO
from pathlib import Path

import django
from django.core.management import CommandError, call_command, get_commands, load_command_class

#: For the commands that need arguments and have no usable example, or would keep running.
ARGUMENTS = {
    # Its examples would take the waiting tasks of any Redis on this machine.
    "pgbroker_move_tasks": shlex.join([f"redis+socket://{Path('missing.sock').resolve()}", "pgbroker://"]),
    "pgbroker_reaper": "--once",
    "pgbroker_run": "4711",
    "pgbroker_scheduler": "--once",
    "pgbroker_worker": "--until-empty",
}


def list_lines():
    for name in sorted(each for each in get_commands() if each.startswith("pgbroker_")):
        if name in ARGUMENTS:
            yield f"{name} {ARGUMENTS[name]}"
            continue
        main = load_command_class("django_pgbroker", name).create_parser("manage.py", name)
        subparsers = [each for action in main._actions if action.nargs == "A..." for each in action.choices.values()]
        for parser in subparsers or [main]:
            text = parser.format_help()
            lines = re.findall(rf"^ +manage.py ({name}\b.*)", text, re.MULTILINE) or [name]
            yield from lines
            if "--as " in text:
                yield f"{lines[0]} --as ada"


def run(line):
    output = StringIO()
    try:
        call_command(*shlex.split(line), stdout=output, stderr=output)
    except CommandError as error:
        return error.returncode, f"{output.getvalue()}{error}"
    except SystemExit as stop:
        return stop.code, output.getvalue()
    except Exception:
        return "crash", traceback.format_exc(-4)
    return 0, output.getvalue()


if __name__ == "__main__":
    django.setup()
    sys.stdin = StringIO()
    call_command("migrate", skip_checks=False, verbosity=0)
    # Roles belong to the server, which other tests share.
    results = {line: run(line) for line in list_lines() if not line.startswith("pgbroker_dbroles apply")}
    Path("results.json").write_text(json.dumps(results))
