"""The exit statuses of the commands."""

from enum import IntEnum


class ExitCode(IntEnum):
    """A command's exit status. Scripts rely on these numbers, so they never change."""

    #: Everything was done, or handed to a background job.
    DONE = 0
    #: A value is invalid, or the database is unreachable.
    ERROR = 1
    #: argparse rejected the command line.
    USAGE = 2
    #: Some objects were changed and others were refused.
    IN_PART = 3
    #: The user given with ``--as`` lacks permission, or the action was not confirmed.
    NOT_PERMITTED = 4
    #: Nothing matched, or everything was refused.
    NOTHING = 5


EXIT_CODES_HELP = """exit status:
  0  Success.
  1  Error, such as an invalid value or an unreachable database.
  2  Invalid command line.
  3  Partial success. Each refused object is reported.
  4  Permission denied, or not confirmed.
  5  Nothing changed: nothing matched, or everything was refused.
"""

#: The shell's status for a closed pipe: 128 + SIGPIPE.
BROKEN_PIPE = 141

#: The shell's status for Ctrl-C: 128 + SIGINT.
INTERRUPTED = 130
