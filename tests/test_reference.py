"""The generated reference pages are complete and up to date."""

import re

import django_pgbroker
from tools.write_reference import PAGE, render_page


def test_states_page_is_up_to_date():
    assert PAGE.read_text(encoding="utf-8") == render_page(), "Run: .venv/bin/python tools/write_reference.py"


def test_api_page_covers_every_public_name():
    listed = re.findall(r"^::: django_pgbroker\.(\w+)$", PAGE.with_name("api.md").read_text(), re.MULTILINE)

    assert {getattr(django_pgbroker, name) for name in django_pgbroker.__all__} <= {
        getattr(django_pgbroker, name) for name in listed
    }
