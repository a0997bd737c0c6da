"""Find the package's private names that a test refers to, directly or through its helpers."""

import ast
from importlib import import_module
from pathlib import Path

from tests.compatibility.release import read_documented_names

PACKAGE = "django_pgbroker"

#: Tests use these only to prepare data or to clean up.
SETUP = ("tests.fixtures.", "tests.factories.", f"{PACKAGE}.registry.registry")
PUBLIC_MODULES = ("", "admin", "models", "outbox", "signals", "testing")


class References:
    """The references between the top-level names of a release's tests and tools, as dotted paths."""

    def __init__(self, folder):
        documented = {subject for kind, subject in read_documented_names() if kind == "python"}
        modules = [import_module(f"{PACKAGE}.{name}".rstrip(".")) for name in PUBLIC_MODULES]
        exported = {
            shorten(f"{each.__name__}.{name}") for each in modules for name in getattr(each, "__all__", vars(each))
        }
        self.public = {*documented, *exported, *PUBLIC_MODULES, "DeclaredJob"}
        self.folder, self.uses = folder, {}
        for file in (*folder.glob("tests/**/*.py"), *folder.glob("tools/*.py")):
            self.uses |= read_module(self.name_module(file), file.read_text())

    def name_module(self, file):
        return ".".join(Path(file).relative_to(self.folder, walk_up=True).with_suffix("").parts)

    def is_private(self, path):
        """Tests often import a public class from the private module that defines it, so its bare name counts too."""
        is_public = shorten(path) in self.public or path.rpartition(".")[2] in self.public
        return path.startswith(PACKAGE) and not is_public and not path.startswith(SETUP)

    def find_private(self, *paths):
        seen, waiting = set(), set(paths)
        while waiting:
            seen.add(path := waiting.pop())
            if not path.startswith(SETUP):
                waiting |= self.uses.get(path, set()) - seen
        return set(filter(self.is_private, seen))


def shorten(path):
    return path.removeprefix(PACKAGE).lstrip(".")


def read_module(module, source):
    uses = {}
    for statement in ast.parse(source).body:
        uses |= {f"{module}.{name}": {path} for name, path in read_import(statement).items()}
        nodes = list(ast.walk(statement))
        names = [each for each in nodes if isinstance(each, ast.Name)]
        parameters = {each.arg for each in nodes if isinstance(each, ast.arg)}
        used = {f"{module}.{each.id}" for each in names if each.id not in parameters}
        used |= {path for each in nodes for path in (*read_import(each).values(), *read_access(each))}
        assigned = [each.id for each in names if isinstance(each.ctx, ast.Store)]
        uses |= {f"{module}.{name}": used for name in ([statement.name] if hasattr(statement, "name") else assigned)}
    return uses


def read_import(node):
    """Return each name that an import statement binds, with its dotted path."""
    if isinstance(node, ast.Import):
        return {each.asname or each.name.partition(".")[0]: each.name for each in node.names}
    if isinstance(node, ast.ImportFrom):
        return {each.asname or each.name: f"{node.module}.{each.name}" for each in node.names}
    return {}


def read_access(node):
    """Return the target of a call such as ``monkeypatch.setattr("a.b", 1)``, or of an attribute of a worker."""
    match node:
        case ast.Call(func=function, args=[ast.Constant(value=str(path)), *_]) if "patch" in ast.unparse(function):
            return [path]
        case ast.Attribute(value=ast.Attribute(attr="worker") | ast.Name(id="worker"), attr=name) if name[0] == "_":
            return [f"{PACKAGE}.worker"]
    return []
