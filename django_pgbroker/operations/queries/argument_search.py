"""Match a search term against the arguments that aren't hidden, so that a search can't confirm a guessed credential."""

import re
from typing import Any

from django.db.models import BooleanField, Func

from django_pgbroker.domain.credentials import LABEL_PATTERN, NAME_PATTERN
from django_pgbroker.domain.job_search import Term
from django_pgbroker.operations.queries import task_search

#: Only a job that matches at all gets the closer look.
_MATCH = """(
    SELECT CASE WHEN {is_task} THEN {task}
    WHEN jsonb_path_match(stored, {path}::jsonpath) THEN (SELECT {closer_look} FROM (SELECT {other} AS public) AS cut)
    ELSE false END
    FROM (SELECT {arguments} AS stored OFFSET 0) AS job
)"""

#: In the outbox, a message that Celery has built is JSON text twice over, so only the task's ID is searched.
_OTHER = """
    CASE WHEN NOT stored ? 'message_id' OR jsonb_typeof(stored -> 'payload') IS DISTINCT FROM 'object' THEN stored
    WHEN stored -> 'payload' ?& '{message,queue,declaration}' THEN jsonb_set(stored, '{payload,message}', to_jsonb(
        coalesce(substring(stored #>> '{payload,message}' FROM '"id": "([^"]*)"'), '')
    ))
    WHEN (stored -> 'payload')::text ~ {by_position} THEN stored #- '{payload,args}' #- '{payload,kwargs}'
    ELSE stored END
"""

#: The path of ``key=value`` leaves out credentials itself.
_UNDER_KEY = "jsonb_path_match(public, {path}::jsonpath)"

#: A JSON path can't leave out a key at any depth.
_ANYWHERE = """
    EXISTS (
        WITH RECURSIVE part (value) AS (
            SELECT public
            UNION ALL
            SELECT member.value FROM part, LATERAL (
                SELECT value FROM jsonb_each(CASE jsonb_typeof(part.value) WHEN 'object' THEN part.value END)
                WHERE key !~* {name} OR jsonb_typeof(value) IN ('boolean', 'null')
                UNION ALL
                SELECT jsonb_array_elements(CASE jsonb_typeof(part.value) WHEN 'array' THEN part.value END)
            ) AS member
        )
        SELECT FROM part
        WHERE CASE WHEN jsonb_typeof(value) NOT IN ('object', 'array')
            THEN jsonb_path_match(value, {path}::jsonpath) END
    )
"""


class ArgumentsMatch(Func):
    output_field = BooleanField()

    def __init__(self, arguments: Func, term: Term) -> None:
        super().__init__(arguments)
        self._template = _MATCH.replace("{closer_look}", _UNDER_KEY if term.key else _ANYWHERE)
        for name, sql in {"is_task": task_search.IS_TASK, "task": task_search.MATCH, "other": _OTHER}.items():
            self._template = self._template.replace(f"{{{name}}}", sql)
        self._values = task_search.list_values(term)
        self._values |= {"path": term.json_path, "name": NAME_PATTERN, "label": LABEL_PATTERN}

    def as_sql(self, compiler: Any, connection: Any, *args: Any, **options: Any) -> Any:
        parts = {name: ("%s::text", [value]) for name, value in self._values.items()}
        parts["arguments"] = compiler.compile(self.get_source_expressions()[0])
        parts |= {name: ("%s", [self._values[name]]) for name in ("path", "value_path")}
        placeholder = re.compile(r"\{(\w+)\}")
        params = [value for name in placeholder.findall(self._template) for value in parts[name][1]]
        return placeholder.sub(lambda found: parts[found[1]][0], self._template), tuple(params)
