"""Run the manual's recipe for an admin on an internal port, with its own files and commands."""

import re
import shlex
from contextlib import suppress
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import pytest

from tests.maintenance.waiting import wait_until
from tests.migrations.conftest import ROOT, finish
from tests.optional_parts.conftest import AUTH
from tests.ports import reserved_port

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs/run/admin.md").read_text(encoding="utf-8")
PRODUCTION = """
SESSION_COOKIE_SECURE = CSRF_COOKIE_SECURE = SECURE_SSL_REDIRECT = True
SESSION_COOKIE_DOMAIN = ".shop.example"
STORAGES = {"staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.ManifestStaticFilesStorage"}}
"""


class Browser:
    def __init__(self, port):
        self.address = f"http://127.0.0.1:{port}"
        self.opener = build_opener(ProxyHandler({}), HTTPCookieProcessor())

    def open(self, path, data=None):
        with self.opener.open(self.address + path, data, timeout=60) as response:
            return response.read().decode()

    def submit(self, page, path, **fields):
        page = page.partition(f'action="{path}')[2].partition("</form>")[0] or page
        hidden = dict(re.findall(r'name="(\w+)" value="([^"]*)"', page))
        return self.open(path, urlencode(hidden | fields).encode())

    def is_served(self):
        with suppress(OSError):
            return self.open("/admin/login/")


@pytest.fixture(params=[[], AUTH], ids=["without auth", "with auth"])
def browser(request, billing, monkeypatch):
    billing.install(*request.param, settings=PRODUCTION)
    billing.database.migrate()
    billing.write("mysite/settings.py", "from project_settings import *")
    billing.write("mysite/wsgi.py", "from django.core.wsgi import *\napplication = get_wsgi_application()")
    for name, code in re.findall(r"```python\n# (mysite/\S+)\n(.*?)```", PAGE, re.DOTALL):
        billing.write(name, code)
    migrate, create_user = map(shlex.split, re.findall(r"\$ python manage.py (.*admin_settings)", PAGE))
    monkeypatch.setenv("DJANGO_SUPERUSER_PASSWORD", "secret")
    billing.manage(*migrate)
    billing.manage(*create_user, "--noinput", "--username=ada", "--email=ada@example.com")
    with reserved_port() as port:
        command = re.search(r"\$ (gunicorn .*)", PAGE)[1].replace("8001", str(port))
        server = billing.start("-m", *shlex.split(command), "--no-control-socket")
        try:
            wait_until((browser := Browser(port)).is_served, "the server responds")
            yield browser
        finally:
            server.terminate()
            finish(server)


def test_a_user_logs_in_and_pauses_a_queue(browser, database):
    dashboard = browser.submit(
        browser.is_served(), "/admin/login/", next="/admin/django_pgbroker/", username="ada", password="secret"
    )
    files = re.findall(r'"(/static/[^"]+)"', dashboard)
    assert any("django_pgbroker" in each for each in files)
    assert all(map(browser.open, files))

    [(pk,)] = database.query("select id from pgbroker.queue where name = 'default'")
    page = browser.open(f"/admin/django_pgbroker/queue/{pk}/change/")
    browser.submit(page, re.search(r'"(/admin/[^"?]*pause[^"?]*)', page)[1], confirmed="1", reason="maintenance")

    assert database.query(f"select paused_by from pgbroker.queue where id = {pk}") == [("ada",)]
