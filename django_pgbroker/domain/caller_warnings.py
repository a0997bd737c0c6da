"""Warn about a call, and point to the line of the project that made it."""

import os
import warnings
from pathlib import Path

_OWN_FILES = (f"{Path(__file__).parents[1]}{os.sep}",)


def warn_caller(message: str, category: type[Warning] = RuntimeWarning) -> None:
    """Issue a warning that points to the calling line in the project.

    Python shows a warning once for each text and calling line, so ``message`` should not contain an ID.
    """
    warnings.warn(message, category, skip_file_prefixes=_OWN_FILES)
