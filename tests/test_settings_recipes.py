"""Every setting that the documentation shows is valid, and no logging recipe silences django_pgbroker."""

import ast
import logging
import logging.config
import re
from collections import defaultdict
from importlib.util import find_spec
from pathlib import Path
from textwrap import dedent
from types import SimpleNamespace

import pytest
from cryptography.fernet import Fernet
from django.apps import apps
from django.conf import global_settings
from django.core.files.storage import storages
from django.utils.module_loading import import_string

import django_pgbroker
from django_pgbroker import telemetry
from django_pgbroker.conf import read_settings

ROOT = Path(__file__).resolve().parents[1]
SETTINGS = {"PGBROKER", "LOGGING", "TASKS", "STORAGES", "DATABASES", "MIDDLEWARE"}
BROKER_URL = "amqp://127.0.0.1/"


def find_recipes():
    """Yield each Python block that assigns settings, with only those assignments."""
    for page in [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]:
        for block in re.findall(r"^ *```python\n(.*?)^ *```", page.read_text(), re.DOTALL | re.MULTILINE):
            if re.search(rf"^ *({'|'.join(SETTINGS)})\b.*=", block, re.MULTILINE):
                body = [
                    each for each in ast.parse(dedent(block)).body if re.match(r"\w*", ast.unparse(each))[0] in SETTINGS
                ]
                yield page.name, compile(ast.Module(body, []), page.name, "exec")


def run(recipe):
    environment = defaultdict(
        lambda: "x" * 40, RABBITMQ_URL=BROKER_URL, JOB_ENCRYPTION_KEY=Fernet.generate_key().decode()
    )
    environment["OLD_JOB_ENCRYPTION_KEY"] = Fernet.generate_key().decode()
    environment["WEBHOOK_SECRET"] = "whsec_" + "x" * 44
    environment["SLACK_WEBHOOK_URL"] = "https://chat.example/hook"

    def env(name, default=None):
        return default

    vars(env).update(int=env, list=env, bool=env, db=lambda name: {})
    names = {
        "os": SimpleNamespace(environ=environment),
        "env": env,
        "global_settings": global_settings,
        "Exponential": django_pgbroker.Exponential,
        "RateLimit": django_pgbroker.RateLimit,
        "CELERY_BROKER_URL": BROKER_URL,
        "DATABASES": {"default": {}, "replica": {}},
        "MIDDLEWARE": [],
    }
    exec(recipe, names)
    return names


@pytest.fixture
def configure_logging(monkeypatch):
    """Return a function that configures only django_pgbroker's logger and the root logger, until the test ends."""

    def configure(configuration):
        monkeypatch.setattr(logging.root.manager, "loggerDict", {"django_pgbroker": telemetry.logger})
        monkeypatch.setattr(logging.config, "_clearExistingHandlers", lambda: None)
        for logger, level in ((logging.root, logging.WARNING), (telemetry.logger, logging.NOTSET)):
            for name, value in {"handlers": [], "level": level, "disabled": False, "_cache": {}}.items():
                monkeypatch.setattr(logger, name, value)
        logging.config.dictConfig(configuration)

    return configure


def test_every_recipe_works(settings, configure_logging, capsys):
    recipes = list(find_recipes())
    assert len(recipes) > 20
    for page, recipe in recipes:
        names = run(recipe)
        if "STORAGES" in names:
            settings.STORAGES = names["STORAGES"]
            assert all(storages[alias] for alias in names["STORAGES"]), page
        chosen = read_settings(names.get("PGBROKER", {}), names["DATABASES"])
        for path in (*chosen.middleware, *names["MIDDLEWARE"]):
            assert path.startswith("shop.") or import_string(path), page
        for alias, entry in names.get("TASKS", {}).items() if find_spec("django.tasks") else ():
            assert import_string(entry["BACKEND"])(alias, entry), page
        if "LOGGING" in names:
            configure_logging(names["LOGGING"])
            telemetry.info("worker.started", "Worker started.")
            printed = capsys.readouterr().err
            has_handlers = "StreamHandler" in str(names["LOGGING"])
            assert ("worker.started" in printed, "Logging error" in printed) == (has_handlers, False), page


def test_importing_the_package_in_the_settings_does_not_disable_its_logger(configure_logging):
    configure_logging({"version": 1})
    assert telemetry.logger.disabled

    apps.get_app_config("django_pgbroker").ready()

    assert not telemetry.logger.disabled
