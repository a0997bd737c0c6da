r"""SQL that parses a text as ``jsonb``, and gives NULL if it is invalid. PostgreSQL 15 can only try a cast, and fail.

The templates have placeholders such as ``{json_string}``, whose values are in ``PATTERNS``. Once ``\\`` and ``\"`` have
been rewritten, each backslash starts an escape, and each quote starts or ends a string.
"""

_HEX = "[0-9a-fA-F]"
_HIGH, _LOW = rf"\\u[dD][89abAB]{_HEX}{{2}}", rf"\\u[dD][c-fC-F]{_HEX}{{2}}"
_VALUE = '(?:0|"")'
_NUMBER = r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]{1,3})?"

#: Celery doesn't escape a backslash. The longest match wins, so ``\'`` only ends a string if no quote follows.
_QUOTED = r"'((?:\\'|[^'])*)'"

PATTERNS = {
    "backslash": "\\",
    "line_breaks": "\n\r\t",
    "not_in_utf8": rf"\\u0000|{_HIGH}(?!{_LOW})|{_LOW}(?<!{_HIGH}{_LOW})",
    "not_in_ascii": rf"\\u0000|\\u(?!00[0-7]){_HEX}{{4}}",
    "json_string": rf'"(?:[^"\\\x01-\x1f]|\\[/bfnrt]|\\u{_HEX}{{4}})*"',
    "json_scalar": f"true|false|null|{_NUMBER}",
    "json_container": rf'\[(?:{_VALUE}(?:,{_VALUE})*)?\]|\{{(?:"":{_VALUE}(?:,"":{_VALUE})*)?\}}',
    "repr_token": "|".join(
        [
            f"b?{_QUOTED}",
            rf"(True|False|{_NUMBER})",
            r"(,\s*\.\.\.|,(?=\)))",  # The end of a cut container, or of a tuple with one item.
            r"([][(){},: ])",
            r"[\w.]+(?:\((?:[^()]|\([^()]*\))*\))?|<[^<>]*>|.",
        ]
    ),
    "repr_wrapper": r"\m(?:Decimal|UUID)\(('[^']*')\)",
}

#: An escape that ``jsonb`` can't store becomes U+0001. The innermost containers are replaced until one value is left.
_PARSE = """(
    SELECT CASE WHEN (
        WITH RECURSIVE shape (rest, depth) AS (
            SELECT replace(regexp_replace(outline, {json_scalar}, '0', 'g'), ' ', ''), 0
            FROM regexp_replace(safe, {json_string}, '""', 'g') AS outline
            WHERE strpos(translate(outline, '123456789', '000000000'), repeat('0', 1000)) = 0
            UNION ALL
            SELECT regexp_replace(rest, {json_container}, '0', 'g'), depth + 1 FROM shape
            WHERE rest <> '0' AND depth < 32
        )
        SELECT bool_or(rest = '0') FROM shape
    ) THEN safe::jsonb END
    FROM regexp_replace(
        replace(
            replace(translate(TEXT, {line_breaks}, '   '), repeat({backslash}, 2), {backslash} || 'u005c'),
            {backslash} || '"', {backslash} || 'u0022'
        ),
        CASE getdatabaseencoding() WHEN 'UTF8' THEN {not_in_utf8} ELSE {not_in_ascii} END,
        repeat({backslash}, 2) || 'u0001', 'g'
    ) AS safe
)"""

#: A value that is no literal becomes ``null``, and so does a string that matches ``{label}``.
_REPR_AS_JSON = """(
    SELECT string_agg(
        CASE WHEN token[1] !~* {label} THEN to_json(replace(token[1], {backslash} || '''', ''''))::text
        WHEN token[3] IS NOT NULL THEN ''
        ELSE coalesce(lower(token[2]), translate(token[4], '()', '[]'), 'null') END,
        '' ORDER BY place
    )
    FROM regexp_matches(regexp_replace(TEXT, {repr_wrapper}, {backslash} || '1', 'g'), {repr_token}, 'g')
        WITH ORDINALITY AS tokens (token, place)
)"""


def parse_json(expression: str) -> str:
    return _PARSE.replace("TEXT", expression)


def parse_repr(expression: str) -> str:
    """Like ``parse_json()``, for a tuple, list or dict as Celery writes it."""
    return parse_json(_REPR_AS_JSON.replace("TEXT", expression))
