"""Read one source file. Used by the job, and by the plain loop that the demo compares the jobs with."""

import hashlib
import io
import tokenize
from pathlib import Path
from typing import NamedTuple

#: What an operator gives to a file whose own declaration is wrong: every byte is a character of it.
GIVEN_ENCODING = "latin-1"


class Analysis(NamedTuple):
    """What a source file holds."""

    encoding: str
    line_count: int
    token_count: int
    sha256: str


def analyse_file(path: Path, encoding: str = "") -> Analysis:
    """Detect the declared encoding of a Python source, count its lines and tokens, and hash it.

    Args:
        path: of the file.
        encoding: to read it in, whatever it declares; by default what it declares.

    Raises:
        SyntaxError: the encoding is unknown or wrong, or the text is no Python.
        tokenize.TokenError: the text ends inside a string or a bracket.
        UnicodeDecodeError: the bytes do not fit the encoding.
        OSError: the file cannot be read.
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
