"""A one-line preview of a job's arguments."""

import json
from collections.abc import Collection
from typing import Any

from django.db.models import Func, JSONField
from django.utils.translation import gettext as _

from django_pgbroker.admin.display import shorten
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY, TYPES_KEY
from django_pgbroker.domain.redaction import REDACTED
from django_pgbroker.domain.text import make_printable
from django_pgbroker.runtime.hidden_arguments import hide_arguments

_MAX_ARGUMENTS = 8


class ArgumentsPreview(Func):
    """The first arguments as ``[name]`` or, if the value is short, ``[name, value]``. NULL for a huge payload."""

    output_field = JSONField()
    template = f"""
        CASE WHEN pg_column_size(%(expressions)s) <= 32768 THEN (SELECT to_jsonb(ARRAY(
            SELECT CASE WHEN pg_column_size(value) > 500 THEN jsonb_build_array(key)
                ELSE jsonb_build_array(key, value::text) END
            FROM (
                SELECT key, value FROM jsonb_each(whole) WHERE key <> '{ENCRYPTED_KEY}'
                UNION ALL
                SELECT key, '"{REDACTED}"' FROM jsonb_each(whole -> '{ENCRYPTED_KEY}')
                WHERE jsonb_typeof(whole -> '{ENCRYPTED_KEY}') = 'object'
            ) AS argument
            WHERE key <> '{TYPES_KEY}' AND octet_length(key) <= 500
            LIMIT {_MAX_ARGUMENTS + 1}
        )) FROM (SELECT %(expressions)s #> '{{}}' AS whole OFFSET 0) AS decompressed
        WHERE jsonb_typeof(whole) = 'object') END
    """  # noqa: S608


def _hide(preview: list[list[Any]], sensitive: Collection[str]) -> list[list[Any]]:
    """A value that is hidden in part is written anew. The others keep their stored text."""
    values = {name: json.loads(text[0]) if text else "" for name, *text in preview}
    shown = hide_arguments(values, sensitive)
    return [
        each if shown[each[0]] == values[each[0]] else [each[0], json.dumps(shown[each[0]], ensure_ascii=False)]
        for each in preview
    ]


def describe_arguments(preview: list[list[Any]] | None, sensitive: Collection[str] = ()) -> str:
    """Write arguments in the syntax of the search box: ``order_id=42 note="gift"``."""
    if preview is None:
        return _("(too large to preview)")
    preview = _hide(preview, sensitive)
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
