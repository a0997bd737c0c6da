"""tools/bootstrap.py: building the virtual environment, and finding Python and uv."""

import importlib.util
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest

from tests.messages import Mentions

pytestmark = pytest.mark.slow

SOURCE = Path(__file__).resolve().parents[2]
SHIM = '#!/bin/sh\necho "pyenv: python3.13: command not found" >&2\nexit 127\n'


@pytest.fixture(scope="module")
def uv() -> str:
    """The uv that built this environment."""
    found = bootstrap_of(SOURCE).find_uv()
    if found is None:
        pytest.skip("no uv on PATH or in .tools/: this environment was not built by tools/bootstrap.py")
    return str(found)


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A clone in a path with a space. It has no requirements, so nothing is downloaded."""
    folder = tmp_path / "a clone"
    (folder / "tools").mkdir(parents=True)
    shutil.copy(SOURCE / "tools/bootstrap.py", folder / "tools")
    shutil.copy(SOURCE / "Makefile", folder)
    (folder / "requirements").mkdir()
    (folder / "requirements/dev.txt").write_text("")
    return folder


def bootstrap_of(clone: Path) -> ModuleType:
    spec = importlib.util.spec_from_file_location("bootstrap", clone / "tools/bootstrap.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def call(clone: Path, uv: str, **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "tools/bootstrap.py"],
        cwd=clone,
        env={**os.environ, "PYTHON": "", "UV": uv, **environment},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def make_program(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)
    return path


def make_python(path: Path, version: str) -> Path:
    """Create a fake interpreter that reports the given version."""
    return make_program(path, f"#!/bin/sh\necho '{version}'\necho '{path}'\n")


def test_environment_works_and_a_second_run_does_nothing(clone: Path, uv: str) -> None:
    first = call(clone, uv)
    assert first.returncode == 0, first.stderr
    python = clone / ".venv/bin/python"
    version = subprocess.check_output([python, "-c", "import sys; print(sys.version_info >= (3, 12))"], text=True)
    assert version == "True\n"

    built = (clone / ".venv/bootstrap.json").stat().st_mtime_ns
    second = call(clone, "/no/uv", PATH="/usr/bin:/bin")

    assert (second.returncode, second.stdout, second.stderr) == (0, "", "")
    assert (clone / ".venv/bootstrap.json").stat().st_mtime_ns == built


@pytest.mark.parametrize("change", ["the requirements change", "the clone moves", "the interpreter is gone"])
def test_environment_is_rebuilt_after_a_change(change: str, clone: Path, uv: str) -> None:
    assert call(clone, uv).returncode == 0
    if change == "the requirements change":
        (clone / "requirements/dev.txt").write_text("# still nothing\n")
    elif change == "the clone moves":
        clone = clone.rename(clone.with_name("a moved clone"))
    else:
        (clone / ".venv/bin/python").unlink()

    again = call(clone, uv)

    assert again.returncode == 0, again.stderr
    assert "building .venv" in again.stderr
    assert subprocess.run([clone / ".venv/bin/python", "-c", ""], check=False).returncode == 0


def test_a_half_built_environment_is_built_again(clone: Path, uv: str) -> None:
    (clone / "requirements/dev.txt").write_text("./no-such-package\n")
    failed = call(clone, uv)
    assert failed.returncode == 1
    assert "no-such-package" in failed.stderr

    (clone / "requirements/dev.txt").write_text("")

    assert call(clone, uv).returncode == 0


def test_broken_interpreter_is_reported_with_its_error_output(clone: Path, uv: str, tmp_path: Path) -> None:
    broken = make_program(tmp_path / "python", "#!/bin/sh\necho 'libpython3.13.so.1.0: cannot open' >&2\nexit 127\n")

    result = call(clone, uv, PYTHON=str(broken))

    assert result.returncode == 1
    assert f"PYTHON={broken}" in result.stderr
    assert "libpython3.13.so.1.0: cannot open" in result.stderr
    assert "3.11" not in result.stderr


def test_a_named_interpreter_that_is_too_old_is_refused_with_its_version(clone: Path, uv: str, tmp_path: Path) -> None:
    old = make_python(tmp_path / "python", "3 11 7")

    result = call(clone, uv, PYTHON=str(old))

    assert result.returncode == 1
    assert result.stderr == Mentions(f"PYTHON={old}", "3.11.7", "3.12")


def test_make_passes_python_to_the_bootstrap_and_fails_with_it(clone: Path, uv: str) -> None:
    result = subprocess.run(
        ["make", "test", "PYTHON=/no/python"],
        cwd=clone,
        env={**os.environ, "UV": uv},
        capture_output=True,
        text=True,
        check=False,
    )

    assert result.returncode == 2
    assert "PYTHON=/no/python" in result.stderr


def test_changing_the_interpreter_rebuilds_the_environment(clone: Path, uv: str) -> None:
    assert call(clone, uv).returncode == 0
    stamp = clone / ".venv/bootstrap.json"
    stamp.write_text(json.dumps({**json.loads(stamp.read_text()), "python": "/another/python3"}))

    assert call(clone, uv).stderr == ""
    assert "building .venv" in call(clone, uv, PYTHON=sys.executable).stderr
    assert call(clone, uv, PYTHON=sys.executable).stderr == ""


def test_pyenv_interpreter_is_found_despite_broken_shims(
    clone: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_program(tmp_path / "bin/python3.13", SHIM)
    make_python(tmp_path / ".pyenv/versions/3.9.18/bin/python3", "3 9 18")
    wanted = make_python(tmp_path / ".pyenv/versions/3.12.1/bin/python3", "3 12 1")
    bootstrap = bootstrap_of(clone)
    monkeypatch.setattr(sys, "executable", str(make_python(tmp_path / "python3", "3 11 2")))
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:/no/more")
    monkeypatch.setenv("HOME", str(tmp_path))

    found = bootstrap.find_interpreter("/no/uv")

    assert (found.version, found.path) == ((3, 12, 1), str(wanted))


def test_error_lists_old_interpreters_and_remedies(
    clone: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bootstrap = bootstrap_of(clone)
    only = make_python(tmp_path / "python3", "3 11 2")
    monkeypatch.setattr(sys, "executable", str(only))
    monkeypatch.setenv("PATH", "/no/path")
    monkeypatch.setenv("HOME", str(tmp_path))

    with pytest.raises(bootstrap.BootstrapError) as raised:
        bootstrap.find_interpreter("/no/uv")

    message = str(raised.value)
    assert f"{only} is 3.11.2" in message
    assert "PYTHON=/path/to/python3.12" in message
    assert "apt-get install python3.13" in message


def test_outdated_uv_is_ignored(clone: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bootstrap = bootstrap_of(clone)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("UV", raising=False)
    uv = make_program(tmp_path / "uv", "#!/bin/sh\necho 'uv 0.4.30 (61ed2a236 2024-11-04)'\n")
    assert bootstrap.find_uv() is None

    make_program(uv, "#!/bin/sh\necho 'uv 0.13.9'\n")
    assert bootstrap.find_uv() == str(uv)


def test_missing_venv_and_pip_suggest_system_packages(
    clone: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bootstrap = bootstrap_of(clone)
    bare = make_program(tmp_path / "python3", "#!/bin/sh\necho 'ensurepip is not available' >&2\nexit 1\n")
    monkeypatch.setattr(sys, "executable", str(bare))

    with pytest.raises(bootstrap.BootstrapError) as raised:
        bootstrap.install_uv()

    assert "ensurepip is not available" in str(raised.value)
    assert "apt-get install python3-venv python3-pip" in str(raised.value)
