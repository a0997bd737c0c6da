"""The drill of a release's own tests tells those that use private names from the others."""

import pytest

from tests.compatibility.released_tests.references import References

SOURCE = """
from django_pgbroker import enqueue
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.store.gateway import Gateway

def helper():
    return Gateway

def test(monkeypatch):
    {}
"""


@pytest.mark.parametrize(
    ("body", "is_private"),
    [
        ("enqueue(), InvalidOption", False),
        ("helper()", True),
        ("from django_pgbroker.worker import leases", True),
        ("monkeypatch.setattr('django_pgbroker.worker.leases.BATCH', 1)", True),
        ("start().worker._fetcher", True),
    ],
)
def test_private_names_are_found(tmp_path, body, is_private):
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/test_it.py").write_text(SOURCE.format(body))

    assert bool(References(tmp_path).find_private("tests.test_it.test")) is is_private
