"""The base class for commands that offer operator actions, with dry runs, confirmation and result output.

The subcommands are generated from ``domain.actions``.
"""

import os
import sys
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from typing import Any

from django.contrib.auth import get_user_model
from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import CommandError, CommandParser, OutputWrapper
from django.db import transaction
from django.utils import translation

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action_report import ActionReport, RefusalKind
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import actions_on
from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.names import FORWARD_PREFIX
from django_pgbroker.domain.text import make_printable
from django_pgbroker.domain.validation import MAX_TEXT_LENGTH
from django_pgbroker.management.base import BrokerCommand, Run
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.management.options.actions import add_parameter, read_parameters
from django_pgbroker.management.options.jobs import read_selection
from django_pgbroker.management.output.text import write_json, write_rows
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.operations.actions.job_matcher import Matches, Preview
from django_pgbroker.operations.actions.job_selection import preview_jobs
from django_pgbroker.operations.actions.results import ResultText, describe_unchecked, load_function
from django_pgbroker.operations.actors import UserLike
from django_pgbroker.runtime.names import rolling_back_new_names

try:
    import pwd
except ImportError:  # Windows
    pwd = None  # type: ignore[assignment]

_IDS_IN_SUMMARY = 10
#: The number of audit entries that ``show`` prints.
SHOWN_ENTRIES = 20
#: An action's function with its parameters and actor bound. It takes the target.
type Call = Callable[..., Any]
#: A dry run counts this many matching jobs at most, and reads this many rows to find them.
_MAX_COUNTED = 1_000_000
_ROWS_COUNTED = 20_000_000


def exit_code_of(report: ActionReport) -> ExitCode:
    """Return the exit status for a report."""
    if report.changed or report.requested or report.background_job_id:
        return ExitCode.PARTIAL if report.refused else ExitCode.DONE
    kinds = {refusal.kind for refusal in report.refusals}
    return ExitCode.NOT_PERMITTED if kinds == {RefusalKind.NOT_PERMITTED} else ExitCode.NOTHING


def summarize(text: ResultText, report: ActionReport) -> str:
    """Return the result messages, followed by the changed IDs or by the commands for the background job."""
    parts = [message.text for message in text.describe(report)]
    if len(report.ids) > 1:
        more = ", …" if len(report.ids) > _IDS_IN_SUMMARY else ""
        parts.append(f"Affected IDs: {', '.join(map(str, report.ids[:_IDS_IN_SUMMARY]))}{more}")
    if (job_id := report.background_job_id) and not text.is_dry_run:
        if report.blocked_reason:
            parts.append("Fix that, or cancel it and use --foreground.")
        parts.append(
            f"Run `manage.py pgbroker_jobs show {job_id}` to inspect it, or `manage.py pgbroker_jobs cancel {job_id}` "
            "to stop it."
        )
    return make_printable(" ".join(parts))


def report_rows(text: ResultText, report: ActionReport, target: str) -> list[tuple[str, str, str]]:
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
    return rows + [(str(refusal.job_id), "refused", refusal.reason) for refusal in report.refusals]


def encode_report(report: ActionReport, *, is_dry_run: bool) -> dict[str, Any]:
    """Return the JSON object for a report. New IDs from a dry run were rolled back and are omitted."""
    return {
        "verb": report.action,
        "is_dry_run": is_dry_run,
        "changed": report.changed,
        "requested": report.requested,
        "ids": list(report.ids),
        "created": [] if is_dry_run else list(report.created),
        "refused": report.refused,
        "refusals": [{"id": each.job_id, "kind": each.kind.value, "why": each.reason} for each in report.refusals],
        "is_background": report.background_job_id is not None,
        "background_job_id": None if is_dry_run else report.background_job_id,
        "obstacle": report.blocked_reason,
    }


@contextmanager
def rolling_back(alias: str, job_ids: Sequence[int]) -> Iterator[None]:
    """Run the block in a transaction that is rolled back.

    An action on a forwarding job also changes the real job, so it needs a transaction in every database.
    """
    settings = get_settings()
    is_forwarded = settings.has_several_databases and any(
        model.objects.using(alias).filter(pk__in=job_ids, job_type__name__startswith=FORWARD_PREFIX).exists()
        for model in (Job, ArchivedJob)
    )
    aliases = {alias, *(settings.databases if is_forwarded else ())}
    with rolling_back_new_names(*aliases), ExitStack() as stack:
        for each in aliases:
            stack.enter_context(transaction.atomic(using=each))
            # This also discards the notifications.
            stack.callback(transaction.set_rollback, True, using=each)
        yield


class ActionCommand(BrokerCommand):
    """A command with one subcommand for each action on its ``subject``.

    Subclasses implement ``add_target()``. An action that needs more than its declaration gets the optional methods
    ``add_<slug>_arguments(parser)`` and ``perform_<slug>(options, call)``.
    """

    needs_all_job_types = False
    subject = ""
    #: The noun for the target in messages.
    noun = ""

    _has_printed_json = False
    _caller_language: str | None = None

    def handle(self, *args: Any, **options: Any) -> None:
        """Run the subcommand. With ``--json``, an action prints its result even if it is refused."""
        self._has_printed_json = False
        self._caller_language = translation.get_language()
        try:
            with translation.override(None):
                super().handle(*args, **options)
        except CommandError as error:
            is_refused = error.returncode in {ExitCode.NOT_PERMITTED, ExitCode.NOTHING}
            if is_refused and "action" in options and options["json"] and not self._has_printed_json:
                self.write_result(self.encode_no_change(Namespace(**options)))
            raise

    def encode_no_change(self, options: Namespace) -> dict[str, Any]:
        """Return the JSON result of an action that was refused before it produced a report."""
        return encode_report(ActionReport(options.action.name), is_dry_run=options.dry_run)

    def write_result(self, result: dict[str, Any]) -> None:
        """Print the JSON result of an action."""
        write_json(self.stdout, result)
        self._has_printed_json = True

    def add_target(self, parser: CommandParser, action: Action | None) -> None:
        """Add the arguments that select the object, by default as ``target``. ``action`` is None for ``show``."""

    def add_show(self, parser: CommandParser, run: Run, purpose: str, example: str) -> None:
        """Add the ``show`` subcommand."""
        show = self.add_subcommand(parser, "show", run, purpose, [example, f"{example} --json"])
        self.add_target(show, None)
        self.add_read_options(show)

    def add_actions(self, parser: CommandParser) -> None:
        """Add a subcommand for each action."""
        for action in actions_on(self.subject):
            if action.help:
                name = action.command or action.slug.replace("_", "-")
                subparser = self.add_subcommand(parser, name, self.run, action.help, action.examples.splitlines())
                self.add_action_arguments(subparser, action)

    def add_parameters(self, parser: CommandParser, action: Action) -> None:
        """Add the target and the action's parameters."""
        self.add_target(parser, action)
        for parameter in action.parameters:
            add_parameter(parser, parameter)

    def add_action_arguments(self, parser: CommandParser, action: Action) -> None:
        """Add all arguments of an action."""
        parser.set_defaults(action=action)
        self.add_parameters(parser, action)
        if add_more := getattr(self, f"add_{action.slug}_arguments", None):
            add_more(parser)
        if action.can_run_in_background:
            text = "Apply a large change in this process instead of in a background job."
            parser.add_argument("--foreground", action="store_true", help=text)
        group = parser.add_argument_group("action options")
        group.add_argument(
            "--as",
            dest="username",
            metavar="USER",
            help="Act as this Django user and check their permissions. By default, the command acts as the "
            "system, which has all permissions.",
        )
        group.add_argument(
            "--reason", metavar="TEXT", help="Record this reason in the audit log (up to 200 characters)."
        )
        group.add_argument("--dry-run", action="store_true", help="Show what would happen without changing anything.")
        group.add_argument(
            "--yes", action="store_true", help="Don't ask for confirmation before changing multiple objects."
        )
        self.add_read_options(parser)

    def run(self, options: Namespace) -> None:
        """Perform the action that the command line names."""
        action = options.action
        options.actor = system_actor_name() if options.username is None else _find_user(options.username)
        # Only the output is untranslated: LocaleMiddleware stores the active language with new jobs.
        function = translation.override(self._caller_language)(load_function(action))
        call = partial(
            function,
            **read_parameters(action, options),
            actor=options.actor,
            reason=options.reason,
            source="command",
            using=options.database,
        )
        getattr(self, f"perform_{action.slug}", self.perform)(options, call)

    def perform(self, options: Namespace, call: Call) -> None:
        """Apply the action to ``options.target``."""
        target = options.action.select(options.target)
        if isinstance(target, JobFilter):
            self.change_matching(options, call, target)
        else:
            self.change_one(options, partial(call, target))

    def describe_target(self, options: Namespace) -> str:
        """Return the target in words."""
        return f"{self.noun} {options.target!r}"

    def change_one(self, options: Namespace, call: Call) -> None:
        """Apply an action to the single object in ``options.target``."""
        self.run_action(options, call, ResultText(options.action, self.describe_target(options)))

    def change_jobs(self, options: Namespace, call: Call) -> None:
        """Apply an action to the IDs or the filter that ``add_selection()`` declares."""
        selection = read_selection(options)
        if isinstance(selection, JobFilter):
            self.change_matching(options, call, selection)
        else:
            self.run_action(options, partial(call, selection), ResultText(options.action), is_many=len(selection) > 1)

    def change_matching(self, options: Namespace, call: Call, job_filter: JobFilter) -> None:
        """Apply an action to the jobs that match a filter. After a confirmation, those are the jobs that it counted."""
        user = None if isinstance(options.actor, str) else options.actor
        find = cache(
            partial(
                preview_jobs,
                options.action,
                job_filter,
                user=user,
                using=options.database,
                most=_MAX_COUNTED,
                rows=_ROWS_COUNTED,
            )
        )
        selection: JobFilter | Preview = job_filter
        if not (options.yes or options.dry_run):
            require_terminal()
            selection = find()[0]
            if selection.unchecked:
                self.stderr.write(describe_unchecked(selection.unchecked), str)
        self.change_many(options, partial(call, selection), lambda: find()[1])

    def change_many(self, options: Namespace, call: Call, count: Callable[[], Matches], target: str = "") -> None:
        """Apply an action that may run in the background. ``count`` counts its jobs for the preview."""
        # The preview never runs in the foreground, where it would hold all matching jobs until it is rolled back.
        change = partial(call, in_background=False) if options.foreground else call
        self.run_action(options, change, ResultText(options.action, target), is_many=True, preview=call, count=count)

    def run_action(
        self,
        options: Namespace,
        call: Call,
        text: ResultText,
        *,
        is_many: bool = False,
        preview: Call | None = None,
        count: Callable[[], Matches] | None = None,
    ) -> None:
        """Preview, confirm and perform an action as the options require, and print the result.

        Args:
            options: The parsed command line.
            call: Performs the action.
            text: Describes the result.
            is_many: Whether several objects may change, which requires confirmation.
            preview: Replaces ``call`` in the transaction that is rolled back.
            count: Counts the jobs if the preview reports that a background job would change them.

        Raises:
            CommandError: Nothing was changed, some objects were refused, or the user did not confirm.
        """

        def run(function: Call) -> ActionReport:
            result = function()
            if result is False:
                raise ActionRefused(text.describe(result)[0].text)
            return text.to_report(result)

        needs_confirmation = is_many and not options.yes and not options.dry_run
        if needs_confirmation:
            require_terminal()
        if needs_confirmation or options.dry_run:
            with rolling_back(options.database, self.find_ids(options) if options.action.subject == "job" else ()):
                report = run(preview or call)
            text.is_dry_run = True
            text.matches = count() if count and report.background_job_id else None
            if options.dry_run:
                self._print(options, text, report)
                return
            if exit_code_of(report) in {ExitCode.DONE, ExitCode.PARTIAL}:
                confirm(self.stderr, f"{summarize(text, report)} {options.action.label}?")
            text.is_dry_run = False
        self._print(options, text, run(call))

    def _print(self, options: Namespace, text: ResultText, report: ActionReport) -> None:
        code, summary = exit_code_of(report), summarize(text, report)
        if options.json:
            self.write_result(encode_report(report, is_dry_run=text.is_dry_run))
        elif not self.stdout.isatty():
            rows = report_rows(text, report, getattr(options, "target", ""))
            write_rows(self.stdout, ("object", "outcome", "why"), rows)
        elif code is ExitCode.DONE:
            self.stdout.write(summary)
        elif report.refusals:
            refused = [(str(refusal.job_id), refusal.reason) for refusal in report.refusals]
            write_rows(self.stdout, ("refused", "reason"), refused, full_width=True)
        if code is not ExitCode.DONE:
            raise CommandError(summary, returncode=code)


def require_terminal() -> None:
    if not sys.stdin.isatty():
        raise CommandError(
            "This action may change multiple objects, and stdin is not a terminal. Pass --yes to confirm, or "
            "--dry-run to preview it.",
            returncode=ExitCode.NOT_PERMITTED,
        )


def confirm(stderr: OutputWrapper, question: str) -> None:
    """Ask for confirmation on stderr, because stdout may be a file. Raise ``CommandError`` if it is declined."""
    stderr.write(f"{question} [y/N] ", str, ending="")
    stderr.flush()
    if sys.stdin.readline().strip().lower() not in {"y", "yes"}:
        raise CommandError("Not confirmed. Nothing was changed.", returncode=ExitCode.NOT_PERMITTED)


def _find_user(username: str) -> UserLike:
    try:
        users = get_user_model()
    except ImproperlyConfigured:
        raise CommandError(
            "--as needs 'django.contrib.auth' in INSTALLED_APPS. Omit --as to act as the system."
        ) from None
    if not username.isprintable():
        raise CommandError("--as: The username contains unprintable characters.", returncode=ExitCode.ERROR)
    try:
        found: UserLike = users._default_manager.get(**{users.USERNAME_FIELD: username})
    except users.DoesNotExist:
        raise CommandError(
            f"--as: User {username!r} does not exist. Omit --as to act as the system.", returncode=ExitCode.ERROR
        ) from None
    return found


def system_actor_name() -> str:
    """Return the actor name for this process's OS account. Environment variables are not trusted for this."""
    account = f"uid {os.getuid()}" if pwd else "unknown"
    with suppress(KeyError, OSError):
        account = pwd.getpwuid(os.getuid()).pw_name if pwd else os.getlogin()
    return f"system ({make_printable(account)})"[:MAX_TEXT_LENGTH]
