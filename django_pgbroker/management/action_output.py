"""The report of an action as a summary, as rows, as JSON and as an exit code."""

from typing import Any

from django_pgbroker.domain.text import make_printable
from django_pgbroker.domain.verb_report import RefusalKind, VerbReport
from django_pgbroker.management.exit_codes import ExitCode
from django_pgbroker.operations.action_results import ResultText

_IDS_IN_SUMMARY = 10


def exit_code_of(report: VerbReport) -> ExitCode:
    """Return the exit status for a report."""
    if report.changed or report.requested or report.background_job_id:
        return ExitCode.IN_PART if report.refused else ExitCode.DONE
    kinds = {refusal.kind for refusal in report.refusals}
    return ExitCode.NOT_PERMITTED if kinds == {RefusalKind.NOT_PERMITTED} else ExitCode.NOTHING


def summarize(text: ResultText, report: VerbReport) -> str:
    """Return the result messages, followed by the changed IDs or by the commands for the background job."""
    parts = [message.text for message in text.describe(report)]
    if report.refused and not (report.changed or report.requested or report.background_job_id):
        parts.append("Nothing was changed.")
    if len(report.ids) > 1:
        more = ", …" if len(report.ids) > _IDS_IN_SUMMARY else ""
        parts.append(f"Affected IDs: {', '.join(map(str, report.ids[:_IDS_IN_SUMMARY]))}{more}")
    if (job_id := report.background_job_id) and not text.is_dry_run:
        if report.obstacle:
            parts.append("Fix that, or cancel it and use --foreground.")
        parts.append(
            f"Run `manage.py pgbroker_jobs show {job_id}` to inspect it, or `manage.py pgbroker_jobs cancel {job_id}` "
            "to stop it."
        )
    return make_printable(" ".join(parts))


def report_rows(text: ResultText, report: VerbReport, target: str) -> list[tuple[str, str, str]]:
    """Return the rows of piped output: object, outcome and reason. ``target`` is the object if there are no IDs."""
    changed = "would change" if text.is_dry_run else "changed"
    created = () if text.is_dry_run else report.created
    if report.background_job_id:
        rows = [("" if text.is_dry_run else str(report.background_job_id), "background", summarize(text, report))]
    elif text.is_duplicate:
        rows = [(str(report.ids[0]), "duplicate", "")]
    elif report.ids or created or not report.changed:
        rows = [(str(each), "original" if report.created else changed, "") for each in report.ids]
    else:
        rows = [(target, changed, "")]
    rows += [(str(each), "created", "") for each in created]
    return rows + [(str(refusal.job_id), "refused", refusal.why) for refusal in report.refusals]


def encode_report(report: VerbReport, *, is_dry_run: bool) -> dict[str, Any]:
    """Return the JSON object for a report. New IDs from a dry run were rolled back and are omitted."""
    return {
        "verb": report.verb,
        "is_dry_run": is_dry_run,
        "changed": report.changed,
        "requested": report.requested,
        "ids": list(report.ids),
        "created": [] if is_dry_run else list(report.created),
        "refused": report.refused,
        "refusals": [{"id": each.job_id, "kind": each.kind.value, "why": each.why} for each in report.refusals],
        "is_background": report.background_job_id is not None,
        "background_job_id": None if is_dry_run else report.background_job_id,
        "obstacle": report.obstacle,
    }
