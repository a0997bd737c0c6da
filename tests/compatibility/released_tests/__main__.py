"""Extract the last release from git, replace its package with the working tree's, and run pytest there."""

import shutil
import subprocess
import sys

from tests.compatibility.release import LAST_RELEASE, RELEASES, ROOT, extract_release
from tests.fixtures.server import embedded_binaries

#: Taken from the working tree: the package, this drill, and the fixtures that must follow the package's internals.
CURRENT = """
django_pgbroker pytest_pgbroker tests/compatibility tests/fixtures tests/maintenance/connections.py
tests/worker/workers.py tests/celery_recording/conftest.py tests/database_configurations/project/__main__.py
tests/management/commands.py tests/operations/conftest.py
"""

#: These test the repository, the schema, removed second names or internals, even where they import nothing private.
INTERNAL = """
bench compatibility demo deploy dev_environment domain migrations private_names query_plans runtime store
known_bugs/test_b052_unknown_handlers.py row_level_security/test_policy_plans.py test_architecture.py
admin/test_translation.py connection_trouble
test_lazy_loading.py test_links.py test_logging_docs.py test_reference.py test_requirements.py test_startup.py
test_plain_names.py
"""

#: These name a private file, function or field, read our SQL, or look for a connection for heartbeats or LISTEN.
#: The first can also hit a race in Celery's pool, which our own version of it avoids.
INTERNAL_TESTS = """
celery_worker/test_restarts.py::test_every_task_runs_once_wherever_a_restart_finds_it
admin/test_dashboard_errors.py::test_an_old_error_comes_back_if_it_fails_again
admin/test_dashboard_errors.py::test_the_count_follows_a_redrive_without_waiting_for_maintenance
admin/test_action_pages.py::test_confirmation_page_makes_few_queries_and_no_unbounded_count
typed_arguments/test_values.py::test_flat_arguments_have_the_same_text_on_both_paths
known_bugs/test_unknown_handlers.py::test_package_never_evaluates_stored_text
known_bugs/test_half_open_connections.py::test_heartbeat_reconnects_and_keeps_its_leases
worker/test_cancel.py::test_cancel_reaches_handler_before_next_heartbeat
worker_processes/test_cut_connections.py::test_worker_polls_without_a_busy_loop_until_it_can_listen_again
"""

#: These would take the drill beyond ten minutes, or time out on a busy machine.
TOO_SLOW = """
browser fault_injection operations_guides stateful admin/test_lists_at_size.py outbox/test_outbox_brokers.py
row_level_security/test_isolation_under_load.py row_level_security/test_limited_staff_at_size.py
tracing/test_sentry_processes.py
"""


def main():
    folder = ROOT / ".tools/released"  # The same path each time, so that its bytecode is cached.
    shutil.rmtree(folder, ignore_errors=True)
    extract_release(RELEASES[LAST_RELEASE], folder, paths=())
    for path in CURRENT.split():
        if (ROOT / path).is_dir():
            if not path.startswith("tests/"):  # A release may load fixtures that have been removed since.
                shutil.rmtree(folder / path)
            shutil.copytree(ROOT / path, folder / path, dirs_exist_ok=True)
        else:
            shutil.copy2(ROOT / path, folder / path)
    command = [
        *(sys.executable, "-m", "pytest", "-n", "auto", "--maxprocesses=4", "-m", "not drill", "-rfEs"),
        *("-p", "tests.fixtures.deliveries"),
        *("-p", f"{__package__}.plugin", f"--postgres-bin={embedded_binaries()}"),
        *(f"--ignore=tests/{each}" for each in (INTERNAL + TOO_SLOW).split()),
        *(f"--deselect=tests/{each}" for each in INTERNAL_TESTS.split()),
    ]
    return subprocess.run([*command, *sys.argv[1:]], cwd=folder, check=False).returncode


sys.exit(main())
