"""Format a report as a plain-text email or a chat message. Text from users can't add headers, markup or mentions."""

import shlex
from collections.abc import Iterator
from html import escape
from textwrap import indent

from django.conf import settings as django_settings
from django.urls import get_script_prefix, reverse

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.text import abridge, make_lines_printable, make_printable
from django_pgbroker.operations.alerts.descriptions import Page, Report, Section

_MAX_SUBJECT_LENGTH = 160

#: Discord accepts 2,000 characters, which is the lowest limit of the common services.
_MAX_CHAT_LENGTH = 1_800
_MAX_CHAT_SECTION_LENGTH = 1_400

_LOCAL_HOSTS = ("localhost", "127.0.0.1", "[::1]", "0.0.0.0", "testserver")  # noqa: S104


def format_subject(report: Report) -> str:
    others = len(report.sections) - 1 + report.omitted
    title = abridge(_format_title(report, report.sections[0]), _MAX_SUBJECT_LENGTH)
    return title + (f" (and {counted(others, 'more alert')})" if others else "")


def format_email(report: Report) -> str:
    parts = [text for section in report.sections for text in _format_email_section(report, section)]
    if report.omitted:
        parts.append(_format_omitted(report.omitted))
    return "\n\n".join(parts) + "\n"


def _format_email_section(report: Report, section: Section) -> Iterator[str]:
    title = _format_title(report, section)
    yield f"{title}\n{'-' * min(len(title), 72)}"
    if section.facts:
        yield "\n".join(map(make_printable, section.facts))
    if url := _build_url(report.database, section.page):
        yield f"Admin: {url}"
    if section.traceback:
        yield indent(make_lines_printable(section.traceback.rstrip()), "    ")
    if section.steps:
        yield "\n".join(_format_steps(report, section))


def format_chat(report: Report) -> str:
    """Return as many sections as fit, without tracebacks. Each is a code block, in which markup has no effect."""
    text, omitted = "", report.omitted
    for section in report.sections:
        lines = [_format_title(report, section), *map(make_printable, section.facts), *_format_steps(report, section)]
        # A zero-width space disables @channel and @everyone. Slack would also read <!channel> inside a code block.
        block = escape("\n".join(lines), quote=False).replace("`", "'").replace("@", "@\u200b")
        part = f"```\n{abridge(block, _MAX_CHAT_SECTION_LENGTH)}\n```\n{_build_url(report.database, section.page)}\n"
        if text and len(text) + len(part) > _MAX_CHAT_LENGTH:
            omitted += 1
        else:
            text += part
    return (text + _format_omitted(omitted) if omitted else text).rstrip()


def _format_title(report: Report, section: Section) -> str:
    database = f" (database {report.database})" if _names_database(report.database) else ""
    return make_printable(section.title + database)


def _format_steps(report: Report, section: Section) -> Iterator[str]:
    option = f" --database {shlex.quote(report.database)}" if _names_database(report.database) else ""
    for instruction, command in section.steps:
        yield f"{instruction}:\n    python manage.py {make_printable(command + option)}"


def _format_omitted(count: int) -> str:
    return f"{counted(count, 'more alert is', 'more alerts are')} not shown. Run manage.py pgbroker_status."


def _names_database(alias: str) -> bool:
    return get_settings().databases != (alias,)


def _build_url(database: str, page: Page) -> str:
    """Return the URL of an admin page, only its path if the host is unknown, or nothing without the admin."""
    try:
        path = reverse(f"admin:django_pgbroker_{page.model}_changelist")
    except Exception:  # A bad deploy can also break the URLconf, and that must not stop the alert.
        return ""
    # Django only sets the script prefix in the main thread and in requests.
    path = f"{(django_settings.FORCE_SCRIPT_NAME or '').rstrip('/')}/{path.removeprefix(get_script_prefix())}"
    if get_settings().has_several_databases:
        path += f"@{database}/"
    return _find_site_url() + path + ("" if page.pk is None else f"{page.pk}/change/")


def _find_site_url() -> str:
    if (alerts := get_settings().alerts) and alerts.site_url:
        return alerts.site_url.rstrip("/")
    hosts = (host.lstrip(".") for host in django_settings.ALLOWED_HOSTS)
    return next((f"https://{host}" for host in hosts if host and "*" not in host and host not in _LOCAL_HOSTS), "")
