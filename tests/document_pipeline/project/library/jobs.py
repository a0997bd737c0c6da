"""The pipeline, as docs/write/workflows.md prints it."""

import re
from pathlib import Path

_PAGE = (Path(__file__).parents[4] / "docs/write/workflows.md").read_text(encoding="utf-8")
exec(re.search(r"^# library/jobs.py\n(.*?)^```", _PAGE, re.DOTALL | re.MULTILINE)[1])
