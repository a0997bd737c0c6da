"""The README's and the changelog's links lead to files. `make docs` checks the links inside docs/."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]


def test_relative_links_exist():
    text = (ROOT / "README.md").read_text() + (ROOT / "CHANGELOG.md").read_text()
    paths = re.findall(r"\]\(([^):#]+)[)#]", text)

    assert paths
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_pages_named_in_messages_and_docstrings_exist():
    files = [*(ROOT / "django_pgbroker").rglob("*.py"), *(ROOT / "deploy").rglob("*.y*ml")]
    source = "".join(path.read_text() for path in files)

    assert [path for path in re.findall(r"docs/[\w/-]+\.md", source) if not (ROOT / path).exists()] == []
