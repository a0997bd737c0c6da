"""Every figure in the table of limits in docs/reference/options.md is the one in the code."""

import re
from datetime import timedelta
from pathlib import Path

from django_pgbroker.admin import long_input
from django_pgbroker.conf import Settings
from django_pgbroker.contrib.celery.job_types import MAX_MESSAGE_BYTES
from django_pgbroker.domain import (
    actions,
    attempt_results,
    directives,
    job_logs,
    job_search,
    names,
    options,
    payload,
    progress,
    redaction,
    validation,
)
from django_pgbroker.domain.errors import InvalidName
from django_pgbroker.domain.failures import backoff, breakers, classification, tracebacks
from django_pgbroker.domain.limits import rules
from django_pgbroker.domain.personal_data import match
from django_pgbroker.domain.schedules import cron, misfire, recurrence, targets
from django_pgbroker.domain.workflows import dependencies, parent_results
from django_pgbroker.operations import job_types, pages
from django_pgbroker.operations.actions import jobs_by_id
from django_pgbroker.operations.enqueue import argument_fields
from django_pgbroker.operations.enqueue.input_limit import INPUT_FACTOR, find_input_limit
from django_pgbroker.operations.failures import breakers as breaker_actions
from django_pgbroker.operations.limits import actions as limit_actions
from django_pgbroker.operations.schedules import manual_runs
from django_pgbroker.operations.workflows import canvas
from django_pgbroker.worker import options as worker_options
from django_pgbroker.worker import supervisor
from django_pgbroker.worker.handlers import steps

PAGE = Path(__file__).parents[1] / "docs/reference/options.md"
UNITS = {"": 1, "KiB": 1024, "MiB": 1024**2, "day": 86_400}


def longest_name(check):
    for length in range(1, 1_000):
        try:
            check("x" * (length + 1))
        except InvalidName:
            return length
    return None


def list_limits():
    """Return the figures of each row, under the start of its first cell."""
    return {
        "A job's arguments": [Settings().payload_limit_bytes],
        "Arguments with": [payload.MAX_PAYLOAD_BYTES],
        "A result": [Settings().result_limit_bytes],
        "A Celery message": [MAX_MESSAGE_BYTES],
        "A job's headers": [payload.SMALL_LIMIT_BYTES],
        "Nesting of a value": [payload.MAX_DEPTH],
        "An integer": [payload.MAX_INTEGER_BITS],
        "JSON in": [find_input_limit(), INPUT_FACTOR * payload.MAX_PAYLOAD_BYTES],
        "The name of a queue": [*{longest_name(names.check_queue_name), longest_name(names.check_tenant_name)}],
        "The name of a job type": [longest_name(names.check_job_type_name)],
        "The name of a job,": [validation.MAX_TEXT_LENGTH],
        "The name of a step": [steps.NAME_LIMIT],
        "The name of a circuit breaker": [breaker_actions.MAX_NAME_LENGTH],
        "The name of a limit": [limit_actions.MAX_NAME_LENGTH],
        "`idempotency_key`": [validation.MAX_KEY_LENGTH],
        "A note": [actions.MAX_NOTE_LENGTH],
        "A job search": [job_search.MAX_TERMS, job_search.MAX_SEARCH_LENGTH],
        "Any other field": [long_input.MAX_FIELD_LENGTH],
        "Arguments that an admin form": [argument_fields.MAX_FORM_BYTES],
        "`--match`": [match.MAX_MATCH_LENGTH],
        "Tags": [options.MAX_TAGS],
        "Dependencies": [dependencies.MAX_EDGES, dependencies.MAX_ITEMS],
        "Jobs, chains": [canvas.MAX_STEPS],
        "Nesting of groups": [canvas.MAX_NESTING],
        "Results in": [parent_results.MAX_RESULTS],
        "Job IDs": [jobs_by_id.MAX_IDS],
        "Rows": [pages.MAX_ROWS],
        "Aliases": [job_types._MAX_ALIASES],
        "Errors in": [classification.MAX_NAMES],
        "Delays": [backoff.MAX_DELAYS],
        "A retry policy's": [backoff.MAX_DELAY_SECONDS],
        "The delay of": [directives._MAX_WAIT_SECONDS],
        "A concurrency limit": [*{rules.MAX_RUNNING, rules.MAX_WEIGHT}],
        "A rate limit": [rules.MAX_RATE, rules._MAX_PERIOD_SECONDS],
        "A circuit breaker": [breakers.MAX_FAILURES, breakers.MAX_PROBES, breakers.MAX_SECONDS],
        "A cron expression": [cron.MAX_EXPRESSION_LENGTH],
        "`every`": [recurrence.MAX_INTERVAL],
        "`jitter`": [recurrence.MAX_JITTER],
        "`grace`": [misfire.MAX_GRACE],
        "`catch_up_count`": [recurrence.MAX_LISTED, misfire.MAX_WINDOW],
        "`timeout`": [targets.MAX_JOB_SECONDS],
        "The jobs of": [targets.MAX_JOBS, payload.DEFAULT_LIMIT_BYTES],
        "One backfill": [manual_runs.MAX_BACKFILLED, manual_runs.MAX_BACKFILLED_JOBS],
        "An error's message": [attempt_results.MESSAGE_LIMIT],
        "A traceback": [tracebacks.TRACEBACK_LIMIT],
        "The reason": [attempt_results.REASON_LIMIT],
        "A progress stage": [progress.STAGE_LIMIT],
        "A record": [job_logs.MAX_MESSAGE_LENGTH, 3 * redaction.KEPT_PER_END],
        "The log of": [job_logs.MAX_RECORDS, job_logs.MAX_CHARACTERS],
        "Threads": [worker_options.MAX_SLOTS, worker_options.MAX_COROUTINES, worker_options.MAX_CHILDREN],
        "Worker processes": [supervisor.MAX_PROCESSES],
    }


def test_the_table_has_the_figures_of_the_code():
    section = PAGE.read_text(encoding="utf-8").partition("\n## Limits\n")[2].partition("\n## ")[0]
    _header, _rule, *rows = re.findall(r"^\| (?!\*\*)(.*?) \|(.*)$", section, re.MULTILINE)

    for (label, text), (start, limits) in zip(rows, list_limits().items(), strict=True):
        figures = re.findall(r"(?<![\w-])(\d+(?:,\d{3})*) ?(KiB|MiB|day)?", text)
        assert label.startswith(start)
        assert [int(number.replace(",", "")) * UNITS[unit] for number, unit in figures] == [
            each.total_seconds() if isinstance(each, timedelta) else each for each in limits
        ], label
