"""Follow docs/start/tutorial.md in an empty directory and compare the output with the page.

A ``python`` block is appended to the file named in its first line, a ``pycon`` block runs as a doctest in
``manage.py shell``, and each command of a ``console`` block must print the lines below it. ``...`` matches any text.
"""

import re
import subprocess
import sys
from pathlib import Path

PAGE = Path(__file__).resolve().parent.parent / "docs/start/tutorial.md"

#: The caller has installed the wheel and created the database.
PREPARED = ("pip install ", "createdb ")

DOCTEST = """
import doctest, sys
test = doctest.DocTestParser().get_doctest({source!r}, {{}}, "tutorial", None, 0)
sys.exit(doctest.DocTestRunner().run(test).failed)
"""
BROWSE = """
import re
from django.contrib.auth.models import User
from django.test import Client
client = Client(HTTP_HOST="127.0.0.1")
client.force_login(User.objects.get())
dashboard = client.get({path!r}).text
assert "pygal-chart" in dashboard, "The dashboard of a plain install has no charts."
path = re.search(r'href="([^"]*)">Dead letters', dashboard)[1]
link = re.search(rf'href="({{path}}\\d+/[^"]*)"', client.get(path).text)[1]
print(client.get(link).text)
"""


def follow_tutorial(project: Path, environment: dict[str, str], database: str) -> None:
    """Run every block of the tutorial. Exit with a message at the first difference."""
    page = PAGE.read_text(encoding="utf-8").replace('"NAME": "tutorial"', f'"NAME": "{database}"')
    environment = {**environment, "DJANGO_SUPERUSER_USERNAME": "admin", "DJANGO_SUPERUSER_EMAIL": "admin@example.com"}

    def run(*command: str) -> str:
        done = subprocess.run(
            command, cwd=project, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT, text=True, timeout=300, check=False,
        )  # fmt: skip
        if done.returncode:
            sys.exit(f"Tutorial: {' '.join(command)} exited with status {done.returncode}:\n{done.stdout}")
        return done.stdout

    def run_in_shell(code: str) -> str:
        return run("python", "manage.py", "shell", "-c", code)

    blocks = re.findall(r"^```(\w+)\n(.*?)^```", page, re.DOTALL | re.MULTILINE)
    for language, text in blocks:
        if language == "python":
            with (project / text.split()[1]).open("a", encoding="utf-8") as file:
                file.write(f"\n\n{text}")
        elif language == "pycon":
            run_in_shell(DOCTEST.format(source=text))
        else:
            for command, expected in re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", text, re.MULTILINE):
                if command.endswith("runserver"):
                    path = re.findall(r"<http://127.0.0.1:8000(\S+)>", page)[0]
                    expect("Redrive...The warehouse is offline", run_in_shell(BROWSE.format(path=path)))
                elif not command.startswith(PREPARED):
                    expect(expected, run("bash", "-c", command.replace("superuser", "superuser --noinput")))
    print(f"Tutorial: all {len(blocks)} blocks ran as the page describes.")


def expect(expected: str, output: str) -> None:
    parts = [part.strip() for part in re.split(r"\.\.\.|\n", expected)]
    if not re.search(".*".join(re.escape(part) for part in parts if part), output, re.DOTALL):
        sys.exit(f"Tutorial: expected\n{expected}\nbut got\n{output}")
