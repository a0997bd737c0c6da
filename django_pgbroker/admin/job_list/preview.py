"""A one-line preview of a job's arguments."""

from collections.abc import Collection
from typing import Any

from django.db.models import Func, JSONField
from django.utils.translation import gettext as _

from django_pgbroker.admin.display import shorten
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY, TYPES_KEY
from django_pgbroker.domain.redaction import REDACTED
from django_pgbroker.domain.text import make_printable

_MAX_ARGUMENTS = 8


class ArgumentsPreview(Func):
    """The first arguments as ``[name]`` or, if the value is short, ``[name, value]``. NULL for a huge payload."""

    output_field = JSONField()
    template = f"""
        CASE WHEN pg_column_size(%(expressions)s) > 32768 THEN NULL
        WHEN jsonb_typeof(%(expressions)s) = 'object' THEN to_jsonb(ARRAY(
            SELECT CASE WHEN pg_column_size(value) > 500 THEN jsonb_build_array(key)
                ELSE jsonb_build_array(key, value::text) END
            FROM (
                SELECT key, value FROM jsonb_each(%(expressions)s) WHERE key <> '{ENCRYPTED_KEY}'
                UNION ALL
                SELECT key, '"{REDACTED}"' FROM jsonb_each(%(expressions)s -> '{ENCRYPTED_KEY}')
                WHERE jsonb_typeof(%(expressions)s -> '{ENCRYPTED_KEY}') = 'object'
            ) AS argument
            WHERE key <> '{TYPES_KEY}' AND octet_length(key) <= 500
            LIMIT {_MAX_ARGUMENTS + 1}
        )) END
    """  # noqa: S608


def describe_arguments(preview: list[list[Any]] | None, sensitive: Collection[str] = ()) -> str:
    """Write arguments in the syntax of the search box: ``order_id=42 note="gift"``."""
    if preview is None:
        return _("(too large to preview)")
    preview = [[each[0], f'"{REDACTED}"'] if each[0] in sensitive else each for each in preview]
    parts = [
        f"{shorten(name, 40)}={shorten(value[0], 60) if value else '…'}"
        for name, *value in preview[:_MAX_ARGUMENTS]
        if name != FILE_KEY
    ]
    parts.sort(key=lambda part: len(part) > 30)  # A long value must not push the IDs out of view.
    if any(name == FILE_KEY for name, *_value in preview):
        parts.append(_("(more in file storage)"))
    elif len(preview) > _MAX_ARGUMENTS:
        parts.append("…")
    return make_printable(" ".join(parts))
