"""For each release, the wrong results that have been corrected, and its tests that expect them.

A listed test must fail. Don't list one for any other reason: repair the package instead.
"""

DIFFERENCES = {
    "0.4.0": {
        "A worker took two connections more than it needs, and its budget counted them.": [
            "management/test_worker.py::test_until_empty_runs_all_jobs_and_prints_a_banner",
            "management/test_worker.py::test_too_few_free_connections_is_a_warning",
        ],
        "A misspelled argument passed through a decorator, and the job became a dead letter.": [
            "worker/test_declarations.py::test_a_call_is_treated_alike_with_and_without_the_source_of_the_decorator",
        ],
        "A result waited for a task that its own transaction kept from starting.": [
            "celery_broker/test_tasks.py::test_celerys_own_result_class_waits_inside_the_transaction",
        ],
        "Messages weren't delivered, because a missing SQS queue wasn't created in the destination's region.": [
            "outbox/test_outbox_mock_servers.py::test_an_sqs_message_waits_until_its_queue_exists",
        ],
        "Pipes lacked the columns that scripts read by name. They follow the others.": [
            "management/test_groups.py::test_list_shows_progress_and_supports_filters",
            "management/test_workers.py::test_list_shows_state_concurrency_queues_and_control_commands",
        ],
        "A failed task was logged as a warning, so handlers for errors missed it.": [
            "django_tasks_backend/test_error_mail.py::test_failed_tasks_send_no_email_each_if_alerts_report_them[alerts0-0]",
        ],
    },
}
