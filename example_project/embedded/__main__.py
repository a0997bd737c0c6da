"""The embedded server's command line: `stop` and `remove` for users, and `keep` for the keeper process."""

from __future__ import annotations

import sys
from pathlib import Path

from example_project.embedded.directory import CLONE, EmbeddedServerError, ServerDirectory, server_directory
from example_project.embedded.users import remove, stop, stop_after_the_last_user


def main(arguments: list[str]) -> int:
    """Run the command and return its exit status."""
    try:
        if arguments == ["stop"]:
            say("was stopped" if stop(server_directory(CLONE)) else "is not running")
        elif arguments == ["remove"]:
            say("was stopped and its data deleted" if remove(server_directory(CLONE)) else "has no data to delete")
        elif len(arguments) == 3 and arguments[0] == "keep":
            stop_after_the_last_user(ServerDirectory(Path(arguments[1])), int(arguments[2]))
        else:
            print("usage: python3 -m example_project.embedded stop | remove", file=sys.stderr)
            return 2
    except (EmbeddedServerError, OSError) as error:
        print(f"Bundled PostgreSQL: {error}", file=sys.stderr)
        return 1
    return 0


def say(what: str) -> None:
    """Print the server's status for `make stop` and `make clean`."""
    print(f"The bundled PostgreSQL {what}.", flush=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
