"""Match a search term against the arguments that aren't hidden, so that a search can't confirm a guessed credential."""

import json
import re
from typing import Any

from django.db.models import BooleanField, Func

from django_pgbroker.domain.celery_arguments import REPRS_OK
from django_pgbroker.domain.credentials import LABEL_PATTERN, NAME_PATTERN, is_credential_name
from django_pgbroker.domain.job_search import Term
from django_pgbroker.runtime.celery_tasks import list_task_names
from django_pgbroker.runtime.hidden_arguments import find_parameters

#: A credential in JSON text. The end of a list or an object is unknown, so it takes the rest.
_IN_JSON = rf"""{LABEL_PATTERN}(?:"(?:\\.|[^"\\])*"|[0-9NI-][^,}}]*|[[{{].*)"""

#: Only a job that matches at all gets the closer look.
_MATCH = """
    CASE WHEN jsonb_path_match({arguments}, {path}::jsonpath) THEN (
        SELECT {closer_look} FROM (SELECT {arguments} AS stored OFFSET 0) AS job,
        LATERAL (SELECT CASE WHEN {is_task} THEN {task} ELSE {other} END AS public) AS cut
    ) ELSE false END
"""

_IS_TASK = "stored ? 'task_id' AND 'string' IN (jsonb_typeof(stored -> 'body'), jsonb_typeof(stored -> 'envelope'))"

#: A Celery task's arguments are JSON text, which PostgreSQL 15 can't parse without risking an error. The envelope
#: repeats them. A credential that is passed by position can't be found in the text, so such a task loses both parts.
#: If a repr may hide something, only the reprs are searched, unless they repeat a signature that has one.
_TASK = """
    CASE WHEN concat(stored ->> 'body', stored ->> 'envelope') ~ {by_position} THEN stored - 'body' - 'envelope'
    WHEN stored ->> 'envelope' LIKE '{%%' AND stored ->> 'envelope' NOT LIKE {reprs_ok} THEN stored - 'body' - CASE
        WHEN stored ->> 'envelope' ~* {label} THEN 'envelope'
        WHEN stored ->> 'envelope' LIKE '%%''task'': %%'
            AND (stored ->> 'body' LIKE '%%argsrepr"%%' OR stored ->> 'body' NOT LIKE '[%%') THEN 'envelope'
        ELSE '' END
    ELSE stored
        - CASE WHEN stored ->> 'envelope' ~* {label} THEN 'envelope' ELSE '' END
        - 'body'
        || CASE WHEN stored ->> 'envelope' ~ '"is_base64": ?true' OR jsonb_typeof(stored -> 'body') IS NULL THEN '{}'
            WHEN jsonb_typeof(stored -> 'body') <> 'string' THEN jsonb_build_object('body', stored -> 'body')
            ELSE jsonb_build_object('body', regexp_replace(stored ->> 'body', {in_json}, chr(1), 'gi')) END
    END
"""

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
        self._template = (
            self._template.replace("{is_task}", _IS_TASK).replace("{task}", _TASK).replace("{other}", _OTHER)
        )
        self._values = {
            "path": term.json_path,
            "name": NAME_PATTERN,
            "label": LABEL_PATTERN,
            "in_json": _IN_JSON,
            "reprs_ok": f'%"{REPRS_OK}":1}}',
            "by_position": "|".join(map(re.escape, map(json.dumps, _list_tasks_with_credentials()))) or None,
        }

    def as_sql(self, compiler: Any, connection: Any, *args: Any, **options: Any) -> Any:
        parts = {name: ("%s::text", [value]) for name, value in self._values.items()}
        parts["arguments"] = compiler.compile(self.get_source_expressions()[0])
        parts["path"] = ("%s", [self._values["path"]])
        placeholder = re.compile(r"\{(\w+)\}")
        params = [value for name in placeholder.findall(self._template) for value in parts[name][1]]
        return placeholder.sub(lambda found: parts[found[1]][0], self._template), tuple(params)


def _list_tasks_with_credentials() -> list[str]:
    """Return the names of the Celery tasks that can take a credential by position."""
    return [name for name in list_task_names() if any(map(is_credential_name, find_parameters(name)))]
