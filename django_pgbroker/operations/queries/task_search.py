"""SQL that matches a search term against the arguments of a Celery task, by the rules for those of any other job.

It reads the column ``stored``. The rules for hidden values are those of ``domain/celery_credentials.py``, or stricter.
"""

# ruff: noqa: S608 (only constants are formatted into the SQL)

import json
import re
from contextlib import suppress

from django_pgbroker.domain.celery_arguments import EMPTY_REPRS, OWN_REPRS, REPRS_OK, UNNAMED
from django_pgbroker.domain.celery_calls import MAX_JSON_LENGTH
from django_pgbroker.domain.credentials import is_credential_name
from django_pgbroker.domain.job_search import CONSTANTS, NUMBER, Term, argument_paths
from django_pgbroker.operations.queries.json_text import PATTERNS, parse_json, parse_repr
from django_pgbroker.runtime import celery_tasks

#: The longest part of a UUID that is the same with and without hyphens.
_NEEDLE_LENGTH = 8

_NOT_WORD = r"[\s!-/:-@\[-^`{-~]"

IS_TASK = "stored ? 'task_id' AND (starts_with(stored ->> 'envelope', '{') OR starts_with(stored ->> 'body', '['))"

#: The body, with the values that kombu has marked as the strings that another job would store.
_BODY = parse_json("""
    regexp_replace(regexp_replace(stored ->> 'body', {marked_uuid}, {uuid_parts}, 'g'), {marked}, {marked_value}, 'g')
""")

#: One row for the positional and one for the keyword arguments. They are read from their repr if the body isn't JSON.
#: ``mask`` is a repr that may be the caller's. Release 0.6.0 didn't record that.
_KINDS = f"""
    SELECT headers ->> 'task' AS task, coalesce(
        body -> place,
        CASE WHEN strpos(stored ->> 'envelope', '''task'': ') = 0 THEN {parse_repr("headers ->> repr")} END
    ) AS arguments, CASE WHEN NOT envelope ? '{REPRS_OK}' AND (
        jsonb_typeof(envelope -> '{OWN_REPRS}') IS DISTINCT FROM 'array' OR envelope -> '{OWN_REPRS}' ? repr
    ) THEN replace(translate(headers ->> repr, chr(1), '_'), {{backslash}} || '''', '''') END AS mask
    FROM (SELECT {parse_json("stored ->> 'envelope'")} AS envelope OFFSET 0) AS message,
    LATERAL (
        SELECT {{empty_reprs}}::jsonb || (envelope -> 'headers') AS headers,
            CASE WHEN octet_length(stored ->> 'body') <= {MAX_JSON_LENGTH} THEN {_BODY} END AS body
        WHERE jsonb_typeof(envelope -> 'headers') = 'object' OFFSET 0
    ) AS parts,
    (VALUES (0, 'argsrepr'), (1, 'kwargsrepr')) AS kinds (place, repr)
    OFFSET 0
"""

#: A signature among the arguments can have hidden values of its own, so such a call isn't searched.
_ARGUMENTS = f"""
    SELECT argument.name, argument.value, mask
    FROM (SELECT *, string_agg(arguments::text, '') OVER () AS call FROM ({_KINDS}) AS kinds) AS kinds,
    LATERAL (
        SELECT coalesce({{parameters}}::jsonb -> task ->> (place::int - 1), '{UNNAMED}') AS name, value
        FROM jsonb_array_elements(CASE jsonb_typeof(arguments) WHEN 'array' THEN arguments END)
            WITH ORDINALITY AS items (value, place)
        UNION ALL
        SELECT * FROM jsonb_each(CASE jsonb_typeof(arguments) WHEN 'object' THEN arguments END)
    ) AS argument
    WHERE strpos(call, 'argsrepr"') = 0 AND (call ~ {{by_position}}) IS NOT TRUE
"""


def _is_public(name: str, value: str) -> str:
    return f"({name} !~* {{name}} OR jsonb_typeof({value}) IN ('boolean', 'null'))"


def _is_shown(text: str) -> str:
    return f"(mask IS NULL OR replace(mask, {text}, chr(1)) ~ {{whole_word}})"


_LEAF = "CASE value WHEN 'true' THEN 'True' WHEN 'false' THEN 'False' ELSE coalesce(value #>> '{}', 'None') END"

#: A sensitive body is missing, and its envelope repeats it. The needle saves parsing most tasks.
MATCH = f"""
    CASE WHEN stored -> 'task_id' = {{task_id}}::jsonb THEN true
    WHEN stored ? 'body'
        AND (stored ->> CASE WHEN starts_with(stored ->> 'body', '[') THEN 'body' ELSE 'envelope' END) ~ {{needle}}
    THEN EXISTS (
        WITH RECURSIVE part (path, value, mask) AS (
            SELECT jsonb_build_array(name), value, mask FROM ({_ARGUMENTS}) AS arguments
            WHERE {_is_public("name", "value")}
            UNION ALL
            SELECT member.path, member.value, mask FROM part, LATERAL (
                SELECT part.path || to_jsonb(key) AS path, value
                FROM jsonb_each(CASE jsonb_typeof(part.value) WHEN 'object' THEN part.value END)
                WHERE {_is_public("key", "value")} AND {_is_shown("key")}
                UNION ALL
                SELECT part.path, jsonb_array_elements(CASE jsonb_typeof(part.value) WHEN 'array' THEN part.value END)
            ) AS member
        )
        SELECT FROM part
        WHERE CASE WHEN jsonb_typeof(value) NOT IN ('object', 'array')
            AND ({{paths}} IS NULL OR path IN (SELECT jsonb_array_elements({{paths}}::jsonb)))
            THEN jsonb_path_match(value, {{value_path}}::jsonpath) AND {_is_shown(_LEAF)} END
    ) ELSE false END
"""


def list_values(term: Term) -> dict[str, str | None]:
    """Return the values of the placeholders that only ``MATCH`` has, and of ``by_position``."""
    parameters = {task: _name_positions(task) for task in celery_tasks.list_task_names()}
    with_credentials = [task for task, names in parameters.items() if any(map(is_credential_name, names))]
    paths = argument_paths(term.key) if term.key else []
    wanted = {path[0] for path in paths}
    needed = {
        task: names
        for task, names in parameters.items()
        if task in with_credentials or UNNAMED in wanted or not wanted.isdisjoint(names)
    }
    return {
        **PATTERNS,
        "marked_uuid": r'\{"__type__": ?"uuid", ?"__value__": ?\{"hex": ?"(\w{8})(\w{4})(\w{4})(\w{4})(\w{12})"\}\}',
        "uuid_parts": r'"\1-\2-\3-\4-\5"',
        "marked": r'\{"__type__": ?"\w+", ?"__value__": ?("(?:[^"\\]|\\.)*")\}',
        "marked_value": r"\1",
        "empty_reprs": json.dumps(EMPTY_REPRS),
        "whole_word": rf"(?:^|{_NOT_WORD})\x01(?:$|{_NOT_WORD})",
        "by_position": "|".join(re.escape(json.dumps(task)) for task in with_credentials) or None,
        "parameters": json.dumps(needed, ensure_ascii=False),
        "paths": json.dumps(paths, ensure_ascii=False) if paths else None,
        "value_path": term.value_path,
        "task_id": json.dumps(term.value, ensure_ascii=False) if term.key in ("", "task_id") else None,
        "needle": _write_needle(term.value),
    }


def _name_positions(task: str) -> list[str]:
    """A position that a decorator may change has no name, unless that could be a credential's."""
    with suppress(Exception):  # A task module can't be imported.
        certain = celery_tasks.find_parameters(task, only_certain=True)
        rest = celery_tasks.find_parameters(task)[len(certain) :]
        return [*certain, *(name if is_credential_name(name) else UNNAMED for name in rest)]
    return []


def _write_needle(value: str) -> str:
    """Return a pattern that each way of writing the value in JSON matches."""
    if value.lower() in CONSTANTS:
        return ""
    words = re.findall(r"[^\W_]+", value)
    word = words[0] if NUMBER.fullmatch(value) else max(words, key=len, default="")
    return "".join(map(_write_letter, word[:_NEEDLE_LENGTH]))


def _write_letter(letter: str) -> str:
    forms = {
        re.escape(each) for case in (letter, letter.lower(), letter.upper()) for each in (case, json.dumps(case)[1:-1])
    }
    return f"(?:{'|'.join(sorted(forms))})"
