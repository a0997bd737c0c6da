"""The text that 0.2.0 hashed into a unique or debounce key, to find the jobs that still hold such a key.

Different arguments can have the same text here, so a job that is found this way must be compared with the new one.
"""

import json
from collections.abc import Mapping
from enum import Enum
from typing import Any

from django_pgbroker.domain.arguments import HandlerSignature
from django_pgbroker.domain.limits.key_template import KeyTemplate
from django_pgbroker.domain.typed.encoding import without_types
from django_pgbroker.domain.typed.identity import identify
from django_pgbroker.domain.typed.records import dump_record, is_pydantic, is_record


def list_key_texts(
    current: str, template: KeyTemplate | None, arguments: Mapping[str, object], signature: HandlerSignature
) -> list[str]:
    """Return the current text of a key, followed by the text that 0.2.0 hashed if that differs.

    Different arguments can have the same 0.2.0 text, so a job that is found by it must be compared with the new job.
    """
    is_simple = template is None and {*map(type, arguments.values())} <= {int, str}
    if is_simple and all(each.is_required or each.name not in arguments for each in signature.parameters):
        return [current]
    return list(dict.fromkeys((current, _write_key(template, arguments, signature))))


def _write_key(template: KeyTemplate | None, arguments: Mapping[str, object], signature: HandlerSignature) -> str:
    """Return the 0.2.0 text of a key with this template, or of the key that consists of all arguments."""
    if template is not None:
        return template.pattern % tuple(map(_write_part, template.list_values(arguments, signature)))
    given = dict(arguments)
    for name, is_required, _, default in signature.parameters:
        if not is_required and name in given and type(given[name]) is type(default) and given[name] == default:
            del given[name]
    return _JSON.encode(given)


def _write_part(value: Any) -> str:
    value = _simplify(value)
    if value is None or isinstance(value, str):
        return value or ""
    return json.dumps(value, ensure_ascii=False, sort_keys=True, default=_simplify)


def _simplify(value: Any) -> Any:
    if isinstance(value, Enum):
        return _simplify(value.value)
    if isinstance(value, Mapping):
        return dict(value)
    if is_record(type(value)):
        return dump_record(value)
    if is_pydantic(type(value)):
        return without_types(value)
    return value if isinstance(value, float | list | tuple) else identify(value)


_JSON = json.JSONEncoder(sort_keys=True, separators=(",", ":"), default=_simplify)
