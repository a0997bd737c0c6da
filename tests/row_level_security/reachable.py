"""Find the named SQL statements that a command can run, by following the names in its source."""

import ast
from functools import cache
from pathlib import Path

from django_pgbroker.store.statement import statement_names

ROOT = Path(__file__).parents[2]


@cache
def _read_module(module):
    """Return the top-level definitions by name, and the module and original name of each import."""
    path, defined, imported = ROOT / f"{module.replace('.', '/')}.py", {}, {}
    for node in ast.parse(path.read_text()).body if path.exists() else ():
        match node:
            case ast.FunctionDef(name=name) | ast.ClassDef(name=name):
                defined[name] = node
            case ast.Assign(targets=[ast.Name(name)]) | ast.AnnAssign(target=ast.Name(name)):
                defined[name] = node
            case ast.ImportFrom():
                imported |= {each.asname or each.name: (node.module, each.name) for each in node.names}
    return defined, imported


def list_reachable_statements(*commands):
    pending = [(f"django_pgbroker.management.commands.{each}", "Command") for each in commands]
    seen, texts = set(), set()
    while pending:
        if (item := pending.pop()) in seen:
            continue
        seen.add(item)
        module, name = item
        defined, imported = _read_module(module)
        if name in imported:
            pending.append(imported[name])
        for node in ast.walk(defined[name]) if name in defined else ():
            match node:
                case ast.Name(used):
                    pending.append((module, used))
                case ast.Attribute(ast.Name(owner), used) if owner in imported:
                    pending.append((".".join(imported[owner]), used))
                case ast.Constant(text):
                    texts.add(text)
    return texts & set(statement_names())
