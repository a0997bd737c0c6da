"""The last release's behavior that was corrected or removed, and its tests that expect it.

A listed test must fail, and the changelog must have the change.
Don't list one for any other reason: repair the package instead.
"""

ROLE_TEST = "worker_processes/test_at_most_once.py::test_a_handlers_session_does_not_keep_jobs_from_starting"
BAD_INPUT_TEST = "operations/test_enqueue_functions.py::test_the_public_function_refuses_bad_input"
INVALID_TEST = "known_bugs/test_invalid_json_values.py::test_invalid_argument_is_rejected_with_its_path_before_sql"
RANGE_TEST = "admin/test_schedules.py::test_a_range_that_cannot_be_backfilled_is_refused"
ECHO_TEST = "management/test_malicious_input.py::test_a_huge_argument_is_not_echoed"
WITHOUT_SUBCOMMANDS = (
    "audit check doctor erase reaper redrive reencrypt reindex retention roles scheduler staging status worker"
)

DIFFERENCES = {
    "A job got the session of an earlier job. The middleware that reset it is removed.": [
        "celery_broker/test_sessions.py::test_a_persistent_connection_keeps_its_session",
        "database_configurations/test_configurations.py::test_a_stage_that_only_postgresql_rejects_is_escaped",
        "database_configurations/test_sessions.py::test_atomic_job_gets_idle_in_transaction_timeout[5min-5min]",
        "testing/test_transactions.py::test_settings_do_not_leak[middleware1-TestCase]",
        "testing/test_transactions.py::test_settings_do_not_leak[middleware1-TransactionTestCase]",
        "worker/test_middleware.py::test_connection_hygiene_middleware_resets_session_settings",
        "worker/test_session_limits.py::test_previous_session_value_is_restored",
        f"{ROLE_TEST}[settings0-set role pg_monitor]",
        f"{ROLE_TEST}[settings1-set session authorization pg_monitor]",
        f"{ROLE_TEST}[settings3-set role pg_monitor]",
    ],
    "A relative deadline counted from the enqueue, so the scheduler had no task that starts it.": [
        "management/test_scheduler.py::test_once_promotes_due_jobs_resumes_queues_and_prints_counts",
    ],
    "The schedule form took only a cron expression or a typed duration, and arguments as JSON.": [
        "admin/test_schedule_form.py::test_preview_shows_the_next_ten_runs_and_saves_nothing",
        "admin/test_schedule_form.py::test_preview_explains_daylight_saving_changes",
        "admin/test_schedule_form.py::test_invalid_input_is_a_field_error_and_saves_nothing",
        "admin/test_schedule_form.py::test_duplicate_name_is_a_field_error",
        "admin/test_schedule_form.py::test_run_group_schedule_is_saved_and_displayed",
        "admin/test_schedule_form.py::test_times_are_interpreted_in_the_schedules_time_zone",
        "admin/test_schedule_form.py::test_edit_is_rejected_after_a_concurrent_change",
        "admin/test_schedule_form.py::test_invalid_stored_definition_can_be_viewed_and_fixed",
        "sensitive_arguments/test_sensitive_pages.py::test_displays",
        "typed_arguments/test_entered_json.py::test_the_schedule_form_refuses_invalid_text",
    ],
    "The pages of a schedule used its own time zone and UTC, instead of the current time zone.": [
        "admin/test_schedules.py::test_backfill_can_be_previewed_before_it_runs",
        "admin/test_schedules.py::test_redundant_job_name_and_utc_column_are_omitted",
        f"{RANGE_TEST}[2026-03-29 02:30-2026-04-01-Europe/Berlin]",
        f"{RANGE_TEST}[2026-03-01-2026-02-01-2026-01-31 23:00:00]",
        f"{RANGE_TEST}[2099-03-01-2099-04-01-2099-02-28 23:00:00]",
    ],
    "A search found a schedule only by the start of its name.": [
        "admin/test_schedules.py::test_search_matches_a_name_prefix_or_an_id",
    ],
    "A duration's unit could not be written in full.": [
        "management/test_audit.py::test_invalid_time_is_rejected[2 hours]",
    ],
    "A schedule's last run left out manual runs.": [
        "operations/test_schedules.py::test_manual_run_does_not_change_next_run_time",
    ],
    "A graceful shutdown made a dead letter of a task that can't be repeated.": [
        "celery_broker/test_processes.py::test_a_task_that_a_shutdown_interrupts_is_not_run_again",
    ],
    "A short outage used up a job's three default attempts, and a check only mentioned it.": [
        "django_tasks_backend/test_running.py::test_run_jobs[3-FAILED-async_flaky-False]",
        "django_tasks_backend/test_running.py::test_run_jobs[3-FAILED-flaky-False]",
        "django_tasks_backend/test_running.py::test_run_jobs[3-FAILED-flaky-True]",
        "operations/test_enqueue.py::test_a_job_gets_the_defaults_of_the_settings",
        "optional_parts/test_commands.py::test_retry_advice_is_only_for_tasks_that_use_our_retries[django]",
        "worker/test_default_retry.py::test_show_lists_its_delays",
        "worker/test_failures.py::test_show_lists_retry_delays_per_error_class",
    ],
    "A refused login made a dead letter of a task, and only the next ones waited.": [
        "celery_worker/test_connections.py::test_tasks_keep_running_on_a_full_server_after_the_shared_connection_is_lost",
        "celery_worker/test_connections.py::test_tasks_wait_after_one_has_failed_to_log_in",
    ],
    "A plain worker left most queues unserved, and only warned of it.": [
        "progress/test_burst.py::test_a_short_run_alerts_about_a_queue_that_it_does_not_serve",
        "worker_processes/test_supervisor_report.py::test_a_supervisor_reports_once_and_child_processes_log_their_jobs",
    ],
    "The ID of a Django task could be guessed.": [
        "django_tasks_backend/test_backend.py::test_a_cancelled_task_has_failed",
        "django_tasks_backend/test_backend.py::test_a_stored_result_equals_the_enqueued_one",
        "django_tasks_backend/test_backend.py::test_enqueueing_takes_one_statement",
        "django_tasks_backend/test_backend.py::test_only_a_subclass_can_have_options_of_its_own",
        "django_tasks_backend/test_backend.py::test_options_on_the_task_override_the_settings",
        "django_tasks_backend/test_backend.py::test_overriding_the_setting",
        "django_tasks_backend/test_backend.py::test_routes_override_the_declared_queue_but_not_using",
        "django_tasks_backend/test_backend.py::test_the_admin_shows_arguments_by_name",
        "django_tasks_backend/test_discovery.py::test_a_worker_and_its_children_run_only_the_discovered_tasks",
        "django_tasks_backend/test_keep.py::test_only_failures_leave_rows_and_results",
        "django_tasks_backend/test_running.py::test_a_duplicate_of_a_deleted_success_is_successful",
        "django_tasks_backend/test_running.py::test_a_task_can_be_enqueued_as_a_job",
        "django_tasks_backend/test_running.py::test_task_uses_the_default_retry_policy",
    ],
    "A query that stated no tenant could get that of an earlier transaction.": [
        "tenant_context/test_database_setting.py::test_the_projects_queries_stay_as_they_are[atomic-default]",
        "tenant_context/test_database_setting.py::test_the_projects_queries_stay_as_they_are[atomic-pool]",
        "tenant_context/test_database_setting.py::test_the_projects_queries_stay_as_they_are[nullcontext-default]",
        "tenant_context/test_database_setting.py::test_the_projects_queries_stay_as_they_are[nullcontext-pool]",
    ],
    "A job's log had the records of all loggers, without the project's masking.": [
        "admin/test_log_hint.py::test_the_hint_is_shown_until_the_level_is_set[20-all-False]",
        "worker/test_job_logs.py::test_each_failed_attempt_keeps_its_own_records_without_secrets",
        "worker/test_job_logs.py::test_jobs_finish_while_logs_cannot_be_saved",
        "worker/test_job_logs.py::test_the_setting_chooses_the_attempts[all-kept1]",
        "worker/test_job_logs.py::test_the_setting_chooses_the_attempts[failed_or_long-kept0]",
    ],
    "A rollback left a task's lock behind, and a check only warned of it.": [
        "celery_broker/test_checks.py::test_once_locks_need_a_chosen_timeout",
        "celery_broker/test_checks.py::test_singleton_locks_need_an_expiry_and_their_own_url",
    ],
    "Only a task's page hid the values that its repr leaves out. They are now redacted everywhere.": [
        "admin/test_celery_tasks.py::test_the_next_steps_are_shown_with_their_own_reprs",
    ],
    "A long transaction slowed down other sessions, unless a setting was changed. That setting is removed.": [
        "enqueue_options/test_savepoints.py::test_a_refusal_stores_nothing_and_leaves_the_transaction_usable",
        "enqueue_options/test_savepoints.py::test_the_setting_decides_whether_plain_calls_use_savepoints",
    ],
    "Sets and dicts with other keys than strings were refused, or lost as a result.": [
        *(f"{INVALID_TEST}[{case}]" for case in ("a number as key", "None as key", "True as key", "set")),
        "known_bugs/test_unique_keys.py::test_one_bad_item_in_a_keyed_bulk_enqueue_stores_no_job_and_no_key",
        "operations/test_schedules.py::test_invalid_definition_is_rejected_and_nothing_is_stored[options3-InvalidSchedule-arguments]",
        "operations/test_signals.py::test_a_payload_is_strict_json_of_limited_size[payload0-InvalidPayload]",
        "worker/test_atomic.py::test_unserializable_result_does_not_roll_back_writes",
        "worker/test_retries.py::test_unstorable_result_completes_job_and_raises_on_read",
    ],
    "Values were limited to 64 KiB by default.": [
        "celery_broker/test_tasks.py::test_a_retry_survives_the_rollback_that_it_causes[large]",
        "http_api/test_jobs_api.py::test_bad_requests_get_json_errors_and_enqueue_nothing",
        "operations/test_signals.py::test_a_payload_is_strict_json_of_limited_size[payload1-PayloadTooLarge]",
        "outbox/test_outbox_publish.py::test_encoding_stops_at_the_size_limit",
    ],
    "A step or a cursor that wasn't small, plain JSON failed its job, so the work was repeated.": [
        "testing/test_context.py::test_steps_follow_the_rules_of_a_worker",
        "worker/test_steps.py::test_unstorable_value_fails_only_its_job_and_error_names_path",
    ],
    "pgbroker.enqueue() had its own defaults, which null now leaves to the job type.": [
        f"{BAD_INPUT_TEST}['tests.add', max_attempts => null-22023-max_attempts]",
    ],
    "pgbroker.enqueue() stored a job without its sequence key, and only warned of it.": [
        "operations/test_sql_enqueue_rules.py::test_a_key_that_python_could_write_differently_is_skipped",
    ],
    "A call with another value of a sensitive argument was dropped as a repeat.": [
        "sensitive_arguments/test_sensitive_jobs.py::test_idempotency_digest_is_independent_of_the_value",
    ],
    "A move took queues that the project doesn't name.": [
        "celery_broker/test_moving.py::test_redis_queues_are_found_but_those_of_others_stay",
    ],
    "pgbroker_status had its own words for a problem.": [
        "management/test_status.py::test_schedule_summary_in_text_and_json",
    ],
    "Attributes, events, columns and options had second names.": [
        "admin/test_run_groups.py::test_list_progress_includes_unaggregated_deltas",
        "known_bugs/test_naive_projects.py::test_schedules_run_and_support_every_action",
        "management/test_groups.py::test_list_shows_progress_and_supports_filters",
        "management/test_piped_headers.py::test_a_pipe_also_has_the_former_names",
        "management/test_piped_headers.py::test_detail_pages_and_the_status_keep_their_former_lines",
        "management/test_schedules.py::test_backfill_creates_each_past_occurrence_once",
        "management/test_schedules.py::test_list_is_sorted_by_name_and_supports_filters",
        "management/test_schedules.py::test_sync_reports_the_result_for_each_schedule",
        "operations/job_actions/test_filters.py::test_background_action_reports_why_it_would_not_run",
        "operations/test_group_progress.py::test_counts_that_lag_are_not_finished",
        "operations/test_group_progress.py::test_is_complete_keeps_its_meaning_and_its_place_in_the_tuple",
        "operations/test_schedule_overview.py::test_declared_and_stored_schedules_have_the_same_preview",
        "operations/test_schedule_overview.py::test_preview_notes_daylight_saving_transitions",
        "operations/test_schedule_overview.py::test_preview_of_finite_schedule_shows_only_existing_occurrences",
        "operations/test_schedule_overview.py::test_preview_uses_database_clock_and_stores_nothing",
        "operations/test_schedule_runs.py::test_backfill_creates_missed_occurrences_and_keeps_outage_details",
        "operations/test_schedule_runs.py::test_backfill_creates_no_future_occurrences_after_clock_is_set_back",
        "operations/test_schedule_runs.py::test_backfill_over_job_limit_is_rejected_with_suggested_range",
        "operations/test_schedules.py::test_backfill_creates_each_missing_occurrence_once",
        "operations/test_schedules.py::test_backfill_creates_run_groups_and_ignores_overlap",
        "operations/test_schedules.py::test_backfill_leaves_due_occurrences_to_the_scheduler",
        "operations/test_subclass_options.py::test_actions_on_schedules",
        "outbox/test_outbox_webhooks.py::test_retries_outlast_a_day",
        "worker/test_canvas.py::test_group_handle_returns_status_progress_and_results",
        "worker/test_drain_and_stop.py::test_drain_command_finishes_running_jobs_and_claims_no_more",
    ],
    "A group neither counted nor cancelled the earlier steps of a chain that releases.": [
        "worker/test_canvas.py::test_release_chain_in_group_adds_only_its_last_job_as_member",
    ],
    "The list of run groups didn't count nested jobs, so the test doesn't know that this count is bounded.": [
        "admin/test_paging.py::test_query_count_is_constant_and_counts_are_bounded[rungroup-]",
        "admin/test_paging.py::test_query_count_is_constant_and_counts_are_bounded[rungroup-unsealed]",
    ],
    "The manual had no chunk_wait.": [
        "test_job_options_docs.py::test_page_lists_job_type_options_in_order",
    ],
    "A missing parent had another message than any other missing run group.": [
        "operations/test_run_groups.py::test_sealed_missing_or_foreign_parent_rejects_nested_group",
    ],
    "A project's admin for Tenant silently replaced ours.": [
        "admin/test_tenants.py::test_a_project_can_still_register_its_own_tenant_admin[False]",
    ],
    "loaddata warned of permission IDs in a fixture.": [
        "management/test_fixture_ids.py::test_a_foreign_key_to_our_content_type_counts_too",
        "management/test_fixture_ids.py::test_loaddata_names_our_permissions_that_a_fixture_grants_by_id",
    ],
    "Commands had their own parser, which recoded and shortened arguments.": [
        "management/test_locale.py::test_a_process_with_an_ascii_locale_reads_and_prints_text_and_paths",
        "management/test_locale.py::test_arguments_and_other_options_are_read_as_utf8",
        *(f"{ECHO_TEST}[pgbroker_{name}]" for name in WITHOUT_SUBCOMMANDS.split()),
        "management/test_malicious_input.py::test_a_huge_value_of_a_subcommand_is_not_echoed[--limit]",
    ],
    "Rich was optional.": [
        "management/test_status_watch.py::test_only_watch_requires_rich_and_suggests_installing_it",
    ],
    "Forwarding jobs of 0.3.0 were understood at run time. Migration 0041 converts them.": [
        "multiple_databases/test_forwarding.py::test_a_unique_job_can_forward_its_own_next_run[None-True]",
    ],
    "A missing SQS queue wasn't created if the region came from AWS_REGION.": [
        "outbox/test_outbox_mock_servers.py::test_with_only_aws_region_a_message_waits_until_its_queue_exists",
    ],
    "A decorator's source was parsed to guess the arguments that it supplies.": [
        "worker/test_declarations.py::test_a_decorator_can_supply_or_consume_arguments",
        "worker/test_declarations.py::test_any_names_are_accepted_without_the_source_of_the_decorator",
        "worker/test_declarations.py::test_argument_forwarded_by_decorator_keeps_its_position",
        "worker/test_declarations.py::test_the_other_arguments_are_still_checked[arguments0-consumes_context]",
        "worker/test_declarations.py::test_the_other_arguments_are_still_checked[arguments0-passes_on]",
        "worker/test_declarations.py::test_the_other_arguments_are_still_checked[arguments0-stacked]",
        "worker/test_declarations.py::test_the_other_arguments_are_still_checked[arguments0-supplies_first]",
        "worker/test_declarations.py::test_the_other_arguments_are_still_checked[arguments0-supplies_keyword]",
        "worker/test_declarations.py::test_the_unique_key_is_the_same_whether_or_not_the_decorator_is_understood",
        "worker/test_taken_arguments.py::test_a_default_is_used_if_the_function_needs_the_argument",
        "worker/test_taken_arguments.py::test_a_required_argument_is_never_skipped",
        "worker/test_taken_arguments.py::test_a_supplied_argument_has_no_position",
        "worker/test_taken_arguments.py::test_a_taken_argument_keeps_its_position",
        "worker/test_taken_arguments.py::test_a_value_that_is_made_from_another_argument_is_supplied",
        "worker/test_taken_arguments.py::test_an_argument_that_may_have_a_default_has_a_position_if_the_call_needs_it",
    ],
    "A run group's running members were cancelled in one batch with the waiting ones, which they can keep locked.": [
        "operations/test_group_actions.py::test_cancel_seals_group_cancels_waiting_jobs_and_flags_running_jobs",
    ],
}
