"""An exception's module and name are part of its error fingerprint, so a released class can't move."""

import ast

from tests.compatibility.release import RELEASES, ROOT, find_release


def find_exceptions(root):
    classes = [
        (path.relative_to(root).as_posix(), node.name, {ast.unparse(base).rpartition(".")[2] for base in node.bases})
        for path in (root / "django_pgbroker").rglob("*.py")
        for node in ast.parse(path.read_text()).body
        if isinstance(node, ast.ClassDef)
    ]
    names = {base for *_, bases in classes for base in bases if base.endswith(("Error", "Exception"))}
    while more := {name for _, name, bases in classes if bases & names} - names:
        names |= more
    return {(path, name) for path, name, bases in classes if bases & names}


#: These were directives to the worker, and never a job's error.
DELETED = {("django_pgbroker/worker/handlers/postponing.py", "DatabaseNeeded")}


def test_the_exceptions_of_the_last_release_are_defined_in_the_same_modules():
    released = find_exceptions(find_release([*RELEASES.values()][-1]))

    assert {("django_pgbroker/runtime/redaction.py", "RedactedError")} < released
    assert released - find_exceptions(ROOT) <= DELETED
