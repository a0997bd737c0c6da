"""Find where source code uses the private names of other packages, or assigns to their modules and classes."""

import ast
import re
from collections.abc import Iterator

#: Documented in spite of the underscore: by Django's models, by namedtuple, and by ``os`` and ``sys``.
DOCUMENTED = {
    *("_meta", "_state", "_db", "_default_manager", "_base_manager"),
    *("_asdict", "_field_defaults", "_fields", "_make", "_replace"),
    *("_current_frames", "_exit", "_getframe"),
}

#: The package's own names that one of its objects reads from another.
SHARED = {
    *("_claim", "_database", "_follow", "_is_class_mismatch", "_job", "_log_stall", "_memory", "_on_worker_event"),
    *("_original", "_pattern", "_pgbroker_tenants", "_query", "_retry_policy", "_store_in_order", "_tracer"),
    *("_depth", "_result", "_size", "_was_short", "_worker_id"),
}

_BY_NAME = {"getattr", "hasattr", "setattr", "delattr", "__setattr__"}


def is_private(name):
    return bool(re.fullmatch(r"_[a-zA-Z]\w*", name))


def walk(node, scope="") -> Iterator[tuple[str, ast.AST]]:
    """Yield each node with its outermost function, such as ``Worker.run``."""
    for child in ast.iter_child_nodes(node):
        is_named = isinstance(child, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef)
        is_outer = isinstance(node, ast.Module) or (isinstance(node, ast.ClassDef) and scope == node.name)
        inner = f"{scope}.{child.name}".lstrip(".") if is_named and is_outer else scope
        yield inner, child
        yield from walk(child, inner)


def defined_names(tree):
    for node in ast.walk(tree):
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
                yield name
            case ast.Name(id=name, ctx=ast.Store()) | ast.Attribute(ast.Name("self"), name, ast.Store()):
                yield name


def foreign_names(tree):
    for node in ast.walk(tree):
        if isinstance(node, ast.Import | ast.ImportFrom) and not is_own(getattr(node, "module", None) or ""):
            yield from (each.asname or each.name.partition(".")[0] for each in node.names)


def is_own(module):
    return module.startswith("django_pgbroker")


def find_private_names(tree, own):
    """Yield ``(function, name)``. A name in ``own`` is taken for the package's if it is read from ``self``."""
    for scope, node in walk(tree):
        match node:
            case ast.Attribute(value, name):
                is_inherited = ast.unparse(value) in {"self", "cls", "super()"} and name in own
                names = [] if is_inherited else [name]
            case ast.Call(ast.Name(function) | ast.Attribute(attr=function), [_, ast.Constant(str(name)), *_]):
                names = [name] if function in _BY_NAME else []
            case ast.Subscript(ast.Call() | ast.Attribute(attr="__dict__"), ast.Constant(str(name))):
                names = [name]
            case ast.ImportFrom(module, aliases) if not is_own(module):
                names = [*module.split("."), *(each.name for each in aliases)]
            case ast.Import(aliases):
                names = [part for each in aliases for part in each.name.split(".")]
            case _:
                continue
        known = set() if isinstance(node, ast.Import | ast.ImportFrom) else DOCUMENTED | SHARED
        yield from ((scope, name) for name in names if is_private(name) and name not in known)


def find_patches(tree):
    """Yield ``(function, name)`` for each assignment to something imported, to a method, or to ``__class__``."""
    imported = set(foreign_names(tree))
    for scope, node in walk(tree):
        match node:
            case ast.Attribute(owner, name, ast.Store()):
                pass
            case ast.Call(ast.Name("setattr"), [owner, attribute, _]):
                name = getattr(attribute, "value", "setattr")
            case _:
                continue
        if name == "__class__" or ast.unparse(owner).partition(".")[0] in imported:
            yield scope, name
