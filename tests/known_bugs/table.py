"""The tests that cover each public bug case, and the features that some cases still depend on.

Cases are identified by their number in the collection, and tests by their file and function below ``tests/``.
test_table.py checks this table.
"""

from tests.known_bugs.case import DEPENDENCIES, MODES, OPERATOR, Case
from tests.known_bugs.table_of_schedules import SCHEDULED

_KEYS = "known_bugs/test_unique_keys.py::"
_ODD_ARGUMENTS = "known_bugs/test_invalid_json_values.py::test_invalid_argument_is_rejected_with_its_path_before_sql"
_ODD_RESULTS = "known_bugs/test_invalid_json_values.py::test_invalid_result_completes_the_job_with_a_reason"

_TIME_OUTS = "worker/test_mixed_timeouts.py::test_pool_keeps_its_capacity_after_100_mixed_timeouts"
_LATE_FINISH = "worker/test_cancel.py::test_cancelled_job_is_not_retried_whatever_the_handler_outcome"

CASES: dict[str, Case] = {
    **SCHEDULED,
    "B037": Case(
        "SIGTERM while the claim commits",
        (
            "known_bugs/test_signal_in_commit.py::test_committed_claim_is_run_or_released_and_the_worker_exits_cleanly",
            "known_bugs/test_signal_in_commit.py::test_job_is_reclaimed_if_the_worker_exits_while_the_database_is_unreachable",
            "store/test_commit_recovery.py::test_unconfirmed_commit_is_detected_and_its_claims_are_released",
        ),
    ),
    "B038": Case(
        "jobs are orphaned by a missing or restarted worker",
        (
            "worker_processes/test_kill.py::test_jobs_of_killed_workers_complete_elsewhere_after_their_leases_expire",
            "known_bugs/test_lease_expiry.py::test_job_is_reclaimed_although_its_dead_worker_appears_alive",
        ),
    ),
    "B039": Case(
        "rescue overwrites a job that has finished",
        (
            "store/test_races.py::test_job_completed_between_reclaim_search_and_update_stays_completed",
            "store/test_races.py::test_job_completed_during_reclaim_update_stays_completed",
            "store/test_races.py::test_job_claimed_again_during_reclaim_update_keeps_new_claim",
        ),
    ),
    "B040": Case(
        "heartbeats slower than the lease",
        (
            "known_bugs/test_lease_expiry.py::test_jobs_that_outlast_several_leases_run_once",
            "worker/test_leases.py::test_job_that_outlives_several_leases_runs_once",
        ),
    ),
    "B041": Case(
        "a claim returns more than its limit",
        (
            "store/test_claim.py::test_concurrent_claims_respect_limit_and_never_overlap",
            "known_bugs/test_batch_limits.py::test_batch_never_exceeds_its_limit_or_takes_a_job_twice",
        ),
    ),
    "B042": Case(
        "connections cross a fork",
        ("known_bugs/test_forking_handlers.py::test_jobs_that_fork_and_query_the_database_complete",),
    ),
    "B043": Case(
        "an idle connection is dropped",
        (
            "worker_processes/test_cut_connections.py::test_idle_worker_recovers_after_all_connections_are_cut",
            "worker/test_connection_hygiene.py::test_connection_killed_between_jobs_is_reopened",
        ),
    ),
    "B044": Case(
        "an aborted transaction poisons the next job",
        (
            "worker/test_connection_hygiene.py::test_open_transaction_is_rolled_back_and_fails_only_its_job",
            "worker/test_connection_hygiene.py::test_swallowed_error_in_autocommit_does_not_fail_job",
            "worker/test_connection_hygiene.py::test_exception_in_transaction_is_recorded_and_writes_roll_back",
            "worker/test_connection_hygiene.py::test_no_backend_stays_idle_in_transaction",
        ),
    ),
    "B045": Case(
        "failure at the handler's commit",
        (
            "worker/test_connection_hygiene.py::test_deferred_constraint_violation_fails_job",
            "worker/test_connection_hygiene.py::test_on_commit_exception_fails_job_but_keeps_writes",
        ),
    ),
    "B046": Case(
        "the listener never reconnects",
        (
            "known_bugs/test_listener_reconnects.py::test_jobs_start_promptly_after_the_listener_reconnects",
            "runtime/test_listener.py::test_listener_reconnects_and_wakes_all_queues",
        ),
    ),
    "B047": Case(
        "a job that kills its process is retried for ever",
        ("worker_processes/test_kill.py::test_job_that_kills_its_worker_is_dead_after_max_attempts",),
    ),
    "B048": Case(
        "MemoryError blocks a slot",
        (
            "worker/test_retries.py::test_unusual_exceptions_are_stored_and_worker_survives",
            "worker/test_executor.py::test_infinite_recursion_fails_job_and_slot_survives",
        ),
    ),
    "B049": Case(
        "sys.exit in a handler",
        (
            "known_bugs/test_exiting_handlers.py::test_base_exceptions_are_recorded_and_retried_as_failures",
            "worker/test_executor.py::test_any_exception_is_a_failure_with_class_and_message",
        ),
    ),
    "B050": Case(
        "a second copy after a lost connection",
        (
            "worker_processes/test_cut_connections.py::test_cutting_each_connection_in_turn_loses_and_repeats_no_job",
            "worker_processes/test_kill.py::test_outcome_from_a_frozen_worker_is_rejected_and_the_worker_continues",
            "worker/test_leases.py::test_failure_of_lost_claim_does_not_use_another_attempt",
        ),
        DEPENDENCIES,
    ),
    "B051": Case(
        "a database outage stops the worker",
        (
            "worker_processes/test_outage.py::test_workers_survive_an_outage_and_handle_signals_during_it",
            "known_bugs/test_long_outages.py::test_minute_long_outage_uses_little_cpu_logs_little_and_recovers",
        ),
    ),
    "B052": Case(
        "a handler that cannot be imported wedges the worker",
        (
            "known_bugs/test_unknown_handlers.py::test_unknown_job_types_are_parked_and_do_not_block_other_jobs",
            "maintenance/test_unknown_types.py::test_parking_logs_warning_with_job_type_and_count",
        ),
    ),
    "B053": Case(
        "bulk enqueue deadlocks on keys",
        (f"{_KEYS}test_bulk_enqueues_of_the_same_keys_in_opposite_order_do_not_deadlock",),
    ),
    "B054": Case(
        "an old transaction starves the claim",
        (
            "known_bugs/test_old_snapshot.py::test_claim_with_a_lower_bound_skips_dead_rows",
            "known_bugs/test_old_snapshot.py::test_the_retry_budget_skips_the_dead_rows_too",
            "query_plans/test_old_snapshot.py::test_urgent_job_is_found_below_busy_workers_lower_bound",
            "management/test_doctor.py::test_session_with_an_old_snapshot_is_reported_with_a_remedy",
        ),
    ),
    "B055": Case(
        "a transaction pooler",
        (
            "pgbouncer/test_workers.py::test_200_jobs_run_once_and_leave_no_session_state",
            "pgbouncer/test_workers.py::test_direct_listener_wakes_worker_before_next_poll",
            "pgbouncer/test_workers.py::test_worker_without_listener_logs_once_and_polls",
        ),
    ),
    "B056": Case(
        "32-bit identities",
        (
            "known_bugs/test_wide_ids.py::test_workers_and_admin_pages_handle_64_bit_ids",
            "store/test_wide_ids.py::test_id_and_token_columns_and_sequences_are_bigint",
            "store/test_wide_ids.py::test_job_lifecycle_with_64_bit_ids",
        ),
        OPERATOR,
    ),
    "B057": Case(
        "the broker closes the caller's connection",
        (
            "operations/test_transactions.py::test_enqueue_on_another_alias_leaves_callers_transaction_intact",
            "operations/test_transactions.py::test_another_alias_has_a_transaction_of_its_own",
            "worker/test_session.py::test_worker_does_not_touch_callers_transaction",
            "known_bugs/test_schedule_occurrences.py::test_scheduler_leaves_a_transaction_on_another_alias_open",
            f"{_KEYS}test_a_keyed_enqueue_on_another_alias_leaves_the_callers_transaction_alone",
        ),
    ),
    "B058": Case(
        "a handler disappears between enqueue and run",
        (
            "known_bugs/test_unknown_handlers.py::test_a_job_of_a_newer_release_waits_for_a_worker_that_knows_it",
            "worker/test_retries.py::test_changed_signature_fails_job_with_type_error",
            "worker/test_retries.py::test_job_failed_by_changed_signature_can_be_redriven_after_fix",
        ),
    ),
    "B059": Case(
        "a recycled worker runs its last job twice",
        ("worker/test_recycling.py::test_each_job_runs_once_across_recycled_workers",),
    ),
    "B060": Case(
        "a listener error causes a busy loop",
        (
            "worker_processes/test_cut_connections.py::test_worker_polls_without_a_busy_loop_until_it_can_listen_again",
            "known_bugs/test_long_outages.py::test_minute_without_a_listener_causes_no_busy_polling",
        ),
    ),
    "B061": Case(
        "a dead worker's job keeps its slot",
        (
            "known_bugs/test_concurrency_slots.py::test_the_job_of_a_killed_worker_runs_again_and_the_next_one_follows",
            "worker_processes/test_limits.py::test_no_limit_is_exceeded_and_every_job_finishes",
        ),
    ),
    "B062": Case(
        "the heartbeat ends while the handler goes on",
        (
            "worker/test_leases.py::test_renewal_resumes_after_connection_loss",
            "worker/test_renewals.py::test_three_failed_renewals_stop_handlers_and_worker_before_expiry",
            "worker/test_leases.py::test_lost_lease_stops_handler_and_its_result_is_rejected",
            "worker/test_leases.py::test_late_result_does_not_affect_other_workers_claim",
            "known_bugs/test_half_open_connections.py::test_heartbeat_reconnects_and_keeps_its_leases",
        ),
    ),
    "B063": Case("timeouts exhaust the threads", (_TIME_OUTS,)),
    "B064": Case(
        "a half-open listener",
        (
            "known_bugs/test_half_open_connections.py::test_listener_detects_a_half_open_connection_and_reconnects",
            "known_bugs/test_half_open_connections.py::test_statement_on_a_half_open_connection_times_out",
            "known_bugs/test_half_open_connections.py::test_slow_response_is_not_treated_as_a_dead_connection",
            "known_bugs/test_half_open_connections.py::test_heartbeat_reconnects_and_keeps_its_leases",
            "known_bugs/test_half_open_connections.py::test_with_default_timeouts_only_one_job_waits_for_the_detection",
        ),
    ),
    "B065": Case(
        "NUL in arguments",
        (
            _ODD_ARGUMENTS,
            "operations/test_transactions.py::test_a_refused_argument_leaves_the_transaction_usable",
            "operations/test_enqueue.py::test_invalid_input_is_rejected_before_any_sql",
            f"{_KEYS}test_nul_in_a_unique_key_is_refused_and_leaves_the_transaction_usable",
        ),
    ),
    "B066": Case(
        "NUL in a result or an error",
        (
            _ODD_RESULTS,
            "known_bugs/test_invalid_json_values.py::test_nul_in_an_error_message_is_stored_escaped",
            "worker/test_recovery.py::test_unstorable_result_is_dropped_without_affecting_rest_of_batch",
        ),
        "job progress",
    ),
    "B067": Case("NaN and Infinity", (_ODD_ARGUMENTS, _ODD_RESULTS), "job progress"),
    "B068": Case("non-string keys", (_ODD_ARGUMENTS, _ODD_RESULTS), MODES),
    "B069": Case(
        "datetime, UUID, Decimal",
        (
            _ODD_ARGUMENTS,
            _ODD_RESULTS,
            "domain/test_payload.py::test_documented_unsupported_values_are_rejected_with_path_and_hint",
            f"{_KEYS}test_one_bad_item_in_a_keyed_bulk_enqueue_stores_no_job_and_no_key",
            "known_bugs/test_invalid_json_values.py::test_dates_uuids_and_decimals_keep_their_types",
        ),
    ),
    "B070": Case(
        "a retry delay overflows a date",
        (
            "known_bugs/test_retry_delays_and_time_zones.py::test_retry_delay_is_capped_after_many_attempts",
            "known_bugs/test_retry_delays_and_time_zones.py::test_job_dead_after_1000_attempts_can_be_listed_and_redriven",
            "domain/test_backoff.py::test_delay_for_large_attempt_number_equals_cap",
            "domain/test_backoff.py::test_every_delay_is_within_policy_bounds_and_at_most_a_year",
            "domain/test_outcomes.py::test_snooze_delay_is_capped_at_one_year",
        ),
    ),
    "B071": Case(
        "naive and foreign times",
        (
            "known_bugs/test_retry_delays_and_time_zones.py::test_same_time_in_different_zones_gives_the_same_run_time",
            "known_bugs/test_retry_delays_and_time_zones.py::test_naive_datetime_is_rejected",
        ),
    ),
    "B072": Case(
        "localized server errors",
        (
            "known_bugs/test_localized_errors.py::test_enqueue_error_type_is_independent_of_language_and_keeps_the_message",
            "known_bugs/test_localized_errors.py::test_worker_retries_after_errors_in_another_language",
            "known_bugs/test_localized_errors.py::test_no_code_branches_on_the_text_of_an_error",
            "known_bugs/test_localized_errors.py::test_error_message_is_stored_unchanged",
            "known_bugs/test_localized_errors.py::test_source_check_detects_branches_on_error_text",
            f"{_KEYS}test_a_keyed_enqueue_fails_with_the_same_error_in_another_language",
        ),
    ),
    "B073": Case(
        "a parent finishes while its child is enqueued",
        (
            "store/test_races.py::test_dependency_committed_during_acknowledge_is_released",
            "store/test_dependency_races.py::test_enqueue_sees_parent_completed_while_it_waited",
            "known_bugs/test_parent_finishes_during_enqueue.py::test_children_enqueued_while_their_parents_finish_are_released",
        ),
    ),
    "B074": Case(
        "a child of a dead parent waits for ever",
        ("known_bugs/test_workflow_failures.py::test_dead_parent_cancels_its_descendants_and_redrive_restores_them",),
    ),
    "B075": Case(
        "an empty group",
        ("known_bugs/test_workflow_failures.py::test_empty_group_completes_immediately_and_runs_its_callbacks_once",),
        DEPENDENCIES,
    ),
    "B076": Case(
        "a callback before a retried member is done",
        ("known_bugs/test_workflow_failures.py::test_callback_waits_for_retried_members_and_runs_once",),
        DEPENDENCIES,
    ),
    "B077": Case(
        "redrive inside a finished group",
        ("known_bugs/test_workflow_failures.py::test_redrive_reopens_a_failed_group_and_each_callback_runs_once",),
    ),
    "B078": Case(
        "a dead job keeps its unique key",
        (
            f"{_KEYS}test_a_dead_or_discarded_job_frees_its_key",
            f"{_KEYS}test_a_job_that_dies_with_its_worker_frees_its_key",
        ),
    ),
    "B079": Case(
        "a retry collides with its sibling",
        (
            f"{_KEYS}test_a_retry_does_not_collide_with_a_job_enqueued_while_it_ran",
            f"{_KEYS}test_a_manual_retry_into_a_held_key_leaves_a_dead_letter",
        ),
    ),
    "B080": Case(
        "a duplicate resets a running job",
        (f"{_KEYS}test_duplicates_never_change_a_running_job",),
    ),
    "B081": Case(
        "scripts in arguments",
        (
            "admin/test_escaping.py::test_malicious_text_adds_no_element_attribute_or_link",
            "admin/test_argument_pages.py::test_arguments_are_escaped_in_form_fields",
            "browser/test_admin_actions.py::test_stored_markup_is_displayed_as_text",
        ),
    ),
    "B082": Case(
        "view-only users can perform actions",
        (
            "admin/test_permissions.py::test_view_permission_grants_list_and_detail_pages",
            "admin/test_permissions.py::test_model_permissions_do_not_allow_direct_writes",
            "admin/test_action_permissions.py::test_other_permissions_do_not_allow_the_action",
            "admin/test_action_permissions.py::test_bulk_action_by_view_only_staff_changes_nothing",
            "row_level_security/test_limited_staff.py::test_actions_change_only_their_own_tenants",
        ),
    ),
    "B083": Case(
        "quotes in names",
        (
            "known_bugs/test_unsafe_names.py::test_unsafe_queue_or_job_type_name_is_rejected_everywhere",
            "known_bugs/test_unsafe_names.py::test_unsafe_tenant_name_reaches_only_its_own_handler",
            "row_level_security/test_limited_staff.py::test_any_tenant_name_selects_exactly_its_own_rows",
            "known_bugs/test_unsafe_names.py::test_manually_inserted_queue_with_an_unsafe_name_works",
            "known_bugs/test_unsafe_names.py::test_notification_with_an_unsafe_payload_is_harmless",
        ),
    ),
    "B084": Case(
        "stored bytes run code",
        (
            "known_bugs/test_unknown_handlers.py::test_unknown_job_types_are_parked_and_do_not_block_other_jobs",
            "known_bugs/test_unknown_handlers.py::test_package_never_evaluates_stored_text",
            "known_bugs/test_unknown_handlers.py::test_source_check_detects_unsafe_code",
            "test_registry.py::test_unregistered_dotted_path_is_never_imported",
        ),
    ),
    "B085": Case(
        "admin lists count every row",
        (
            "known_bugs/test_admin_at_size.py::test_first_and_second_pages_read_one_page_of_rows",
            "known_bugs/test_admin_at_size.py::test_job_page_and_id_search_read_only_that_jobs_rows",
            "known_bugs/test_admin_at_size.py::test_filter_reads_a_bounded_number_of_rows",
            "admin/test_paging.py::test_query_count_is_constant_and_counts_are_bounded",
        ),
    ),
    "B086": Case(
        "a paused queue leaks jobs",
        (
            "known_bugs/test_paused_queues.py::test_new_workers_run_nothing_from_a_paused_queue",
            "known_bugs/test_paused_queues.py::test_no_claim_starts_after_the_pause_and_running_jobs_finish",
            "known_bugs/test_paused_queues.py::test_retry_waits_while_the_queue_is_paused",
            "store/test_claim.py::test_pause_applies_to_prepared_claim_statements",
        ),
    ),
    "B087": Case(
        "a tenant survives on a pooled connection",
        ("known_bugs/test_tenant_setting_leak.py::test_no_tenant_survives_its_job",),
    ),
    "B088": Case(
        "raw fields are edited in the admin",
        (
            "admin/test_permissions.py::test_superuser_cannot_write_directly",
            "admin/test_action_pages.py::test_extra_post_fields_cannot_change_columns",
            "admin/test_action_pages.py::test_action_in_the_wrong_state_shows_a_warning",
            "admin/test_action_pages.py::test_job_page_shows_its_audit_history",
            "row_level_security/test_limited_staff.py::test_actions_change_only_their_own_tenants",
        ),
    ),
    "B089": Case(
        "one tenant blocks all others",
        (
            "known_bugs/test_concurrency_slots.py::test_a_lone_tenant_uses_every_slot_and_a_small_one_overtakes_its_backlog",
        ),
    ),
    "B090": Case(
        "retries are synchronized",
        (
            "known_bugs/test_retry_storm.py::test_simultaneous_failures_are_retried_spread_within_documented_bounds",
            "domain/test_backoff.py::test_full_jitter_draws_from_zero_to_the_bound",
            "domain/test_backoff.py::test_jitter_lengthens_fixed_delays_without_exceeding_cap",
            "domain/test_backoff.py::test_jitter_is_uniformly_distributed",
            "domain/test_retry_after.py::test_delay_is_at_least_requested_and_up_to_ten_percent_longer",
        ),
    ),
    "B091": Case(
        "an outbox skips a slow transaction",
        ("outbox/test_outbox_workers.py::test_a_slow_transaction_is_neither_skipped_nor_waited_for",),
    ),
    "B092": Case(
        "partitions run out",
        (
            "known_bugs/test_missing_partitions.py::test_jobs_finish_without_a_partition_and_are_moved_once_it_exists",
            "management/test_doctor.py::test_partitions_that_run_out_are_a_warning_and_then_an_alarm",
            "maintenance/test_retention.py::test_only_partitions_past_retention_are_dropped",
        ),
    ),
    "B093": Case(
        "a job starts before its row is committed",
        (
            "worker/test_claiming.py::test_job_starts_after_commit_and_sees_rows_from_same_transaction",
            "operations/test_transactions.py::test_a_rollback_leaves_no_job",
            "operations/test_transactions.py::test_savepoint_rollback_removes_only_its_own_jobs",
            "runtime/test_notifier.py::test_rollback_sends_no_notification",
            "runtime/test_notifier.py::test_savepoint_rollback_sends_no_notification",
            f"{_KEYS}test_a_debounced_job_sees_every_change_that_was_committed_with_a_repeat",
        ),
    ),
    "B094": Case("a late finish overwrites a cancel", (_LATE_FINISH,)),
}
