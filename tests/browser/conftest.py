"""Fixtures for Chromium, a live server with a strict content security policy, and a logged-in superuser."""

import os
import shutil
from collections.abc import Iterator
from typing import Any

import pytest
from django.conf import settings
from django.contrib.auth import get_user_model
from django.db import connections
from django.test import Client, override_settings
from playwright.sync_api import Browser, ConsoleMessage, Page, expect, sync_playwright
from pytest_django.live_server_helper import LiveServer

from tests.browser import policy

#: Set in CI, where a missing browser fails the tests instead of skipping them.
REQUIRED = "PGBROKER_REQUIRE_BROWSER"


def find_program() -> str:
    """Return the path to Chromium. If it's missing, skip the test, or fail it if a browser is required."""
    # The headless shell has the same engine. It doesn't build a browser window for each test, which halves the work.
    for name in ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"):
        if found := shutil.which(name):
            return found
    reason = "there is no Chromium on this machine; install one (apt-get install chromium-headless-shell)"
    if os.environ.get(REQUIRED):
        pytest.fail(reason)
    pytest.skip(reason)


@pytest.fixture(scope="module")
def chromium(site: str) -> Iterator[Browser]:
    """One browser per module, because Playwright runs an event loop in this thread while the browser is open."""
    program = find_program()
    with pytest.MonkeyPatch.context() as patch, sync_playwright() as playwright:
        patch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "1")
        # Chromium's sandbox doesn't work in containers or as root. The tests open only their own pages.
        browser = playwright.chromium.launch(executable_path=program, args=["--no-sandbox", "--disable-gpu"])
        yield browser
        browser.close()


@pytest.fixture(scope="module")
def site(django_db_setup: None) -> Iterator[str]:
    """The admin's URL on a live server, which stops before the database is dropped."""
    middleware = ["tests.browser.policy.strict_policy", *settings.MIDDLEWARE]
    with override_settings(MIDDLEWARE=middleware, ALLOWED_HOSTS=["localhost"]):
        server = LiveServer("localhost")
        try:
            yield f"{server.url}/admin/django_pgbroker/"
        finally:
            server.stop()


#: The app config and the URLconf of each theme. Unfold's default config would replace admin.site for the whole run.
THEMES = {
    "unfold": ("unfold.apps.BasicAppConfig", "tests.browser.unfold_urls"),
    "jazzmin": ("jazzmin", None),
    "grappelli": ("grappelli", "tests.browser.grappelli_urls"),
}


@pytest.fixture(params=["django", "unfold"])
def theme(request: pytest.FixtureRequest, site: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Run the test under two admin themes, or those that it names. Themes need inline scripts, styles and ``eval``."""
    changes: dict[str, Any] = {}
    if request.param in THEMES:
        pytest.importorskip(request.param)
        monkeypatch.setattr(policy, "POLICY", "default-src 'self' 'unsafe-inline' 'unsafe-eval' data:")
        app, urls = THEMES[request.param]
        changes = {"INSTALLED_APPS": [app, *settings.INSTALLED_APPS], "ROOT_URLCONF": urls or settings.ROOT_URLCONF}
    with override_settings(**changes, JAZZMIN_SETTINGS={"use_google_fonts_cdn": False}):
        yield request.param


@pytest.fixture
def page(chromium: Browser, site: str, broker_database: None) -> Iterator[Page]:
    """A page that is logged in as a superuser. Any console error, dialog or policy violation fails the test."""
    client = Client()
    client.force_login(get_user_model().objects.create_superuser("root"))
    context = chromium.new_context(base_url=site, viewport={"width": 1280, "height": 900})
    session: Any = {"name": "sessionid", "value": client.cookies["sessionid"].value}
    session |= {"domain": "localhost", "path": "/"}
    context.add_cookies([session])
    context.set_default_timeout(60_000)
    expect.set_options(timeout=60_000)
    errors: list[str] = []

    def record_console_error(message: ConsoleMessage) -> None:
        if message.type == "error" and not message.location["url"].endswith("/favicon.ico"):
            errors.append(message.text)

    found = context.new_page()
    found.on("pageerror", lambda error: errors.append(str(error)))
    found.on("dialog", lambda dialog: (errors.append(f"dialog: {dialog.message}"), dialog.dismiss()))
    found.on("console", record_console_error)
    yield found
    context.close()
    connections.close_all()
    assert errors == []
