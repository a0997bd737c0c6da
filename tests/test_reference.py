"""The generated reference pages are complete and up to date."""

import re

import pytest

import django_pgbroker
from tools.write_reference import PAGE, PAGES


@pytest.mark.parametrize("path", PAGES, ids=lambda path: path.name)
def test_page_is_up_to_date(path):
    assert path.read_text(encoding="utf-8") == PAGES[path](), "Run: make reference"


def test_api_page_covers_every_public_name():
    listed = re.findall(r'^<a id="django_pgbroker\.(\w+)">', PAGE.with_name("api.md").read_text(), re.MULTILINE)

    public = set(django_pgbroker.__all__) - {"__version__", "outbox", "signals"}

    assert {getattr(django_pgbroker, name) for name in public} <= {getattr(django_pgbroker, name) for name in listed}
