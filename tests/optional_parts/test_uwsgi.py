"""``WORKER_IN_PROCESS`` under a real uWSGI. It must be on ``PATH``, and able to import our dependencies."""

import shutil
import signal

import pytest

from tests.maintenance.waiting import wait_until
from tests.migrations.conftest import SECONDS

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("uwsgi"), reason="uWSGI is not installed"),
]

SETUP = "from django.core.wsgi import get_wsgi_application; application = get_wsgi_application()"
HOOK = "lambda: print('forked', file=open('hooks', 'a'), flush=True)"
DECORATOR = f"import uwsgidecorators; uwsgidecorators.postfork({HOOK})"
ASSIGNMENT = f"import uwsgi; uwsgi.post_fork_hook = {HOOK}"


@pytest.mark.parametrize(
    ("lines", "options"),
    [
        ([SETUP, DECORATOR], ["--master"]),
        ([DECORATOR, SETUP], ["--master"]),
        ([ASSIGNMENT, SETUP], ["--master"]),
        ([ASSIGNMENT, SETUP], []),
    ],
    ids=["after", "before", "assigned", "no master"],
)
def test_jobs_run_without_a_request_and_so_does_the_projects_hook(billing, lines, options):
    billing.install(settings="PGBROKER = {'WORKER_IN_PROCESS': True}\nCELERY_WORKER_POOL = 'threads'")
    billing.write("wsgi.py", "\n".join(lines))
    billing.database.migrate()
    billing.manage("shell", "-c", "from billing.tasks import double; double.delay(1)")
    command = ["uwsgi", "--http-socket=127.0.0.1:0", "--module=wsgi", "--enable-threads", "--need-app", *options]

    server = billing.start("-c", f"import os; os.execvp('uwsgi', {command})")
    try:
        wait_until(lambda: billing.database.query("select from pgbroker.archived_job"), "the job runs")
    finally:
        server.send_signal(signal.SIGINT)
        print(server.communicate(timeout=SECONDS)[0])  # noqa: T201 - shown by pytest where a test fails

    assert (billing.folder / "hooks").read_text() == "forked\n"
