"""Analyse one source file. Used by the job and by the plain loop that the demo compares the jobs with."""

import hashlib
import io
import tokenize
from pathlib import Path
from typing import NamedTuple

#: The encoding that an operator sets for a file whose declared one is wrong. It can decode any byte.
FALLBACK_ENCODING = "latin-1"


class Analysis(NamedTuple):
    """The result of analysing a source file."""

    encoding: str
    line_count: int
    token_count: int
    sha256: str


def analyse_file(path: Path, encoding: str = "") -> Analysis:
    """Detect the declared encoding of a Python source file, count its lines and tokens, and hash it.

    Args:
        path: The path of the file.
        encoding: The encoding to use instead of the declared one.

    Raises:
        SyntaxError: The encoding is unknown or wrong, or the text is not Python.
        tokenize.TokenError: The text ends inside a string or a bracket.
        UnicodeDecodeError: The bytes are invalid in the encoding.
        OSError: The file cannot be read.
    """
    content = path.read_bytes()
    if not encoding:
        encoding, _ = tokenize.detect_encoding(io.BytesIO(content).readline)
    text = content.decode(encoding)
    return Analysis(
        encoding=encoding,
        line_count=sum(1 for _ in io.StringIO(text, newline=None)),
        token_count=sum(1 for _ in tokenize.generate_tokens(io.StringIO(text, newline=None).readline)),
        sha256=hashlib.sha256(content).hexdigest(),
    )
