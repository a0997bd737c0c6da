"""Configuration shared by all tests. See docs/contributing.md."""

import gc
import signal

import django
import hypothesis
import pytest
from django.conf import settings

pytest_plugins = [
    "tests.fixtures.parallel",
    "tests.fixtures.levels",
    "tests.fixtures.python_path",
    "tests.fixtures.server",
    "tests.fixtures.database",
    "tests.fixtures.deliveries",
    "tests.fixtures.schedules",
    "tests.fixtures.statistics",
    "tests.fixtures.hidden_work",
    "tests.fixtures.worker_logs",
]

pytest.register_assert_rewrite(
    "tests.operations_guides.deployment",
    "tests.stateful.feature_machine",
    "tests.stateful.limit_machine",
    "tests.stateful.machine",
)

# No deadlines and no randomness. Use `--hypothesis-profile default` to search for new examples.
hypothesis.settings.register_profile(
    "steady", deadline=None, derandomize=True, database=None, suppress_health_check=[hypothesis.HealthCheck.too_slow]
)
hypothesis.settings.load_profile("steady")


def pytest_configure():
    # A shell starts background commands with SIGINT ignored. The processes that tests interrupt would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # The default hasher takes about a second per password. It is still needed to read the demo's password.
    settings.PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher", *settings.PASSWORD_HASHERS]


@pytest.fixture
def mailoutbox(mailoutbox, settings):
    """Django 6.1 warns if mail is sent without the setting ``MAILERS``."""
    if django.VERSION >= (6, 1) and not hasattr(settings, "MAILERS"):
        settings.MAILERS = {"default": {"BACKEND": "django.core.mail.backends.locmem.EmailBackend"}}
    return mailoutbox


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keep the collected tests out of garbage collection, where each full pass over them would pause all threads."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()
