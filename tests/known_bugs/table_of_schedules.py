"""The part of the table of bug cases that covers cron, time zones and misfires."""

from tests.known_bugs.case import Case

_FILE = "domain/test_cron_cases.py::"
_INSTANTS = f"{_FILE}test_cron_case_has_expected_occurrences"
_REFUSED = f"{_FILE}test_invalid_expression_raises_invalid_schedule"
_AGREE = f"{_FILE}test_next_previous_and_match_agree_about_a_time_that_does_not_exist"
_PREVIOUS = f"{_FILE}test_previous_occurrence_is_in_the_past_and_agrees_with_next"
_NOON = f"{_FILE}test_occurrence_during_deploy_runs_within_grace_or_is_missed"
_EDIT = f"{_FILE}test_changed_expression_does_not_trigger_past_occurrences"
_MOVE = f"{_FILE}test_changed_time_zone_does_not_trigger_past_occurrences"
_PROCESS = f"{_FILE}test_process_time_zone_has_no_effect"

_RUNNING = "known_bugs/test_schedule_occurrences.py::"
_RUN = f"{_RUNNING}test_scheduler_creates_each_occurrence_once"
_FORCED = f"{_RUNNING}test_impossible_expression_is_rejected_and_blocks_no_other_schedule"
_JUST = f"{_RUNNING}test_ticks_around_the_due_time_create_one_job"
_DEPLOY = f"{_RUNNING}test_run_during_a_deploy_happens_within_grace_or_is_recorded_as_missed"
_CHANGE = f"{_RUNNING}test_changed_expression_or_zone_applies_from_the_change"
_WEEKS = f"{_RUNNING}test_two_ticks_at_the_same_time_create_one_job_a_week"
_RACE = "store/test_schedule_races.py::test_concurrent_ticks_create_each_occurrence_once"
_HOST = f"{_RUNNING}test_restarting_schedulers_on_one_host_create_one_job_a_minute"
_DEATHS = "worker_processes/test_killed_scheduler.py::test_repeatedly_killed_schedulers_create_each_minute_once"
_DRIFT = f"{_RUNNING}test_process_clock_drift_has_no_effect"
_ZONES = f"{_RUNNING}test_process_django_and_session_time_zones_have_no_effect"
_LATE = f"{_RUNNING}test_misfired_occurrence_is_never_in_the_future"

SCHEDULED: dict[str, Case] = {
    "B001": Case("a daily job an hour late after the clocks go back", (_INSTANTS,)),
    "B002": Case("a daily job an hour late when the clocks go forward", (_INSTANTS, _RUN)),
    "B003": Case("a time in the spring gap jumps ten months", (_INSTANTS,)),
    "B004": Case("a time in the repeated hour fires twice", (_INSTANTS, _RUN)),
    "B005": Case("an hourly schedule freezes before the gap", (_INSTANTS,)),
    "B006": Case("the same instant for ever inside the repeated hour", (_INSTANTS, _RUN)),
    "B007": Case("every minute goes back in time", (_INSTANTS,)),
    "B008": Case("a clock that moves by half an hour", (_INSTANTS, _AGREE)),
    "B009": Case("a day without a midnight is hidden", (_INSTANTS,)),
    "B010": Case("a gap of two hours", (_INSTANTS,)),
    "B011": Case("a weekly job is lost with a day of 23 hours", (_INSTANTS,)),
    "B012": Case("weekly next and previous around autumn", (_INSTANTS, _PREVIOUS)),
    "B013": Case("two hours a day treated as an interval", (_INSTANTS,)),
    "B014": Case("29 February asked on 29 February", (_INSTANTS,)),
    "B015": Case("a date that never exists is accepted", (_REFUSED, _FORCED)),
    "B016": Case("the first of March is stepped over", (_INSTANTS,)),
    "B017": Case("the last day of the month drifts", (_INSTANTS,)),
    "B018": Case("both day fields are given", (_INSTANTS, _RUN)),
    "B019": Case("a start just before the instant skips it", (_INSTANTS, _RUN, _JUST)),
    "B020": Case("a zero step leaks an internal error", (_REFUSED, _FORCED)),
    "B021": Case("six fields read as every second", (_INSTANTS, _REFUSED)),
    "B022": Case("a range past midnight is reversed", (_INSTANTS, _REFUSED)),
    "B023": Case("every two months, from when", (_INSTANTS, _RUN)),
    "B024": Case("the noon job is lost in a deploy", (_NOON, _DEPLOY)),
    "B025": Case("an edit fires for a date already past", (_EDIT, _CHANGE)),
    "B026": Case("one slot fires twice, the next is skipped", (_INSTANTS, _RUN, _WEEKS, _RACE)),
    "B027": Case("schedulers of one host all lead", (_HOST, _DEATHS)),
    "B028": Case("a clock that drifts fires early, then again", (_DRIFT,)),
    "B029": Case("a change of zone fires at once", (_MOVE, _CHANGE)),
    "B030": Case("a four-hourly job crashes the scheduler", (_INSTANTS,)),
    "B031": Case("Sunday written as 7", (_INSTANTS, _REFUSED)),
    "B032": Case("the host's clock change disturbs UTC", (_INSTANTS, _PROCESS, _ZONES)),
    "B033": Case("the previous instant lies in the future", (_PREVIOUS, _LATE)),
    "B034": Case("stuck after many slots in autumn", (_INSTANTS,)),
    "B035": Case("a repeated half hour fires twice", (_INSTANTS,)),
    "B036": Case("a moved run moves the following ones", (_INSTANTS,)),
}
