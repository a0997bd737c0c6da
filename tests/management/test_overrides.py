"""Another app can override dumpdata, loaddata, flush and shell, before or after django_pgbroker in INSTALLED_APPS."""

import sys
from importlib import import_module
from uuid import uuid4

import pytest
from django.core.management import get_commands, load_command_class

from django_pgbroker.checks import check_fixture_commands

pytestmark = [pytest.mark.oldest, pytest.mark.parametrize("name", ["dumpdata", "loaddata", "flush", "shell"])]


@pytest.fixture
def install(name, tmp_path, monkeypatch, settings):
    """Return a function that installs an app whose command extends that of ``base``, and returns the app's name."""
    ours = import_module(f"django_pgbroker.management.commands.{name}")
    monkeypatch.setattr(sys.modules["django_pgbroker.management.commands"], name, ours)
    monkeypatch.delitem(sys.modules, ours.__name__)

    def install(*, is_first, base="django.core"):
        app = f"app_{uuid4().hex}"
        (folder := tmp_path / app / "management/commands").mkdir(parents=True)
        (tmp_path / app / "__init__.py").touch()
        (folder / f"{name}.py").write_text(
            f"from {base}.management.commands.{name} import Command as Base\nclass Command(Base): pass\n"
        )
        monkeypatch.syspath_prepend(tmp_path)
        others = settings.INSTALLED_APPS
        settings.INSTALLED_APPS = [app, *others] if is_first else [*others, app]
        return app

    return install


def packages_in(name):
    """Return the packages whose command takes part, outermost first."""
    classes = type(load_command_class(get_commands()[name], name)).__mro__
    return [each.__module__.partition(".")[0] for each in classes if each.__name__ == "Command"]


def test_the_command_of_a_later_app_is_extended(install, name):
    app = install(is_first=False)

    assert packages_in(name) == ["django_pgbroker", app, "django"]
    assert check_fixture_commands(None) == []


def test_the_command_of_an_earlier_app_wins_and_a_check_warns_about_fixtures(install, name):
    app = install(is_first=True)

    assert packages_in(name) == [app, "django"]
    expected = [] if name == "shell" else [("django_pgbroker.W030", True)]
    assert [(each.id, app in each.hint) for each in check_fixture_commands(None)] == expected


def test_an_earlier_app_can_extend_our_command(install, name):
    app = install(is_first=True, base="django_pgbroker")

    assert packages_in(name) == [app, "django_pgbroker", "django"]
    assert check_fixture_commands(None) == []


def test_a_command_that_cannot_be_imported_does_not_break_the_checks(install, name):
    install(is_first=True, base="missing")

    assert len(check_fixture_commands(None)) == (name != "shell")
