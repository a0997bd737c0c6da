"""A migration must do the same thing in every later version."""

import re

import pytest

from tests.compatibility.release import RELEASES, ROOT

#: Django refers to custom fields and expressions by import path, so these modules have to stay.
ALLOWED_IMPORTS = {
    "django_pgbroker.migrations._schema_change",
    "django_pgbroker.models.clock",
    "django_pgbroker.models.identifiers",
    "django_pgbroker.models.never",
}


def test_migrations_import_no_application_code():
    source = "\n".join(path.read_text() for path in ROOT.glob("django_pgbroker/migrations/0*.py"))
    imported = re.findall(r"^\s*(?:from|import) ((?:django_pgbroker|\.)\S*)", source, re.MULTILINE)
    assert set(imported) == ALLOWED_IMPORTS


@pytest.mark.parametrize("version", RELEASES)
def test_released_migration_sql_is_unchanged(release):
    scripts = sorted(release.glob("django_pgbroker/migrations/sql/*.sql"))
    assert scripts
    for script in scripts:
        current = ROOT / script.relative_to(release)
        assert current.read_text() == script.read_text(), f"{script.name} is released. Add a new migration instead."
