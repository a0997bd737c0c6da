"""Print a statement of django_pgbroker/store with its header, or a fragment, with all placeholders expanded."""

import argparse
import difflib
import re
import sys
import textwrap

from django_pgbroker.store.statement import _FRAGMENTS, expand, statement, statement_names


def describe_statement(name: str) -> str:
    header = [
        textwrap.fill(text, 120, initial_indent=f"-- {field}:".ljust(12), subsequent_indent="--".ljust(12))
        for field, text in statement(name).header.items()
        if text
    ]
    return "\n".join([*header, statement(name).text + ";"])


def describe_fragment(name: str) -> str:
    """Leave its own arguments as they are."""
    arguments = ", ".join(sorted(set(re.findall(r"\$\d", _FRAGMENTS[name]))))
    return expand(f"{{{{ {name}({arguments}) }}}}")


def main() -> None:
    parser = argparse.ArgumentParser(prog="make sql", usage="make sql ARGS=NAME", description=__doc__)
    parser.add_argument("name", help="For example, claim_jobs.")
    name = parser.parse_args().name
    if name not in (names := [*statement_names(), *_FRAGMENTS]):
        [similar] = difflib.get_close_matches(name, names, 1, cutoff=0)
        parser.error(f"There is no statement or fragment {name!r}. Did you mean {similar!r}?")
    sys.stdout.write((describe_fragment if name in _FRAGMENTS else describe_statement)(name) + "\n")


if __name__ == "__main__":
    main()
