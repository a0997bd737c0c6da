"""Build the wheel, install it into a clean environment and follow the tutorial there. Called by .ci/run."""

import os
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

import bootstrap
import psycopg
from psycopg import sql
from try_tutorial import follow_tutorial

sys.path.insert(0, str(bootstrap.ROOT))

from example_project import embedded


def main() -> None:
    """Run all checks, and stop at the first failure."""
    with tempfile.TemporaryDirectory(prefix="pgbroker wheel ") as folder:
        work_dir = Path(folder)
        wheel = build_wheel(work_dir)
        check_contents(wheel)
        python = install(wheel, work_dir)
        try_tutorial(python, work_dir)
        try_outbox_extras(wheel, python)


def build_wheel(work_dir: Path) -> Path:
    command = [sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", str(work_dir)]
    subprocess.run(command, cwd=bootstrap.ROOT, check=True)
    (wheel,) = work_dir.glob("*.whl")
    return wheel


def check_contents(wheel: Path) -> None:
    """Check that the wheel contains exactly the packages' files, including templates and SQL statements."""
    packages = ("django_pgbroker", "pytest_pgbroker")
    files = [path for package in packages for path in (bootstrap.ROOT / package).rglob("*") if path.is_file()]
    source = {str(path.relative_to(bootstrap.ROOT)) for path in files if path.parent.name != "__pycache__"}
    packed = {name for name in zipfile.ZipFile(wheel).namelist() if ".dist-info/" not in name}
    missing, foreign = source - packed, packed - source
    if missing or foreign:
        sys.exit(f"{wheel.name}: missing {sorted(missing)}, not of the package {sorted(foreign)}")
    print(f"{wheel.name}: {len(packed)} files, those of the package and no others")


def install(wheel: Path, work_dir: Path) -> Path:
    uv = bootstrap.find_uv() or bootstrap.install_uv()
    environment = work_dir / "clean"
    bootstrap.run_uv(uv, "venv", "--quiet", "--no-config", "--python", sys.executable, str(environment))
    python = environment / "bin" / "python"
    bootstrap.run_uv(uv, "pip", "install", "--quiet", "--python", str(python), str(wheel), "psycopg[binary]")
    return python


def try_outbox_extras(wheel: Path, python: Path) -> None:
    """Import each extra's dependencies. The test environment could hide a missing requirement."""
    uv = bootstrap.find_uv() or bootstrap.install_uv()
    for extra, modules in {
        "outbox": "kombu.transport.pyamqp, kombu.transport.redis, kombu.transport.SQS",
        "kafka": "confluent_kafka",
        "celery": "celery.app.amqp",
    }.items():
        bootstrap.run_uv(uv, "pip", "install", "--quiet", "--python", str(python), f"{wheel}[{extra}]")
        subprocess.run([python, "-c", f"import {modules}"], check=True)


def try_tutorial(python: Path, work_dir: Path) -> None:
    """Follow the tutorial with a temporary database on the embedded server."""
    address = embedded.attach()
    name = f"pgbroker_wheel_{os.getpid()}"
    project = work_dir / "project"
    project.mkdir()
    environment = {
        **{key: value for key, value in os.environ.items() if key not in {"PYTHONPATH", "DJANGO_SETTINGS_MODULE"}},
        "PATH": f"{python.parent}{os.pathsep}{os.environ['PATH']}",
        "PGHOST": address.host,
        "PGPORT": str(address.port),
        "PGUSER": address.user,
    }
    connect = {"host": address.host, "port": address.port, "user": address.user, "dbname": address.database}
    with psycopg.connect(**connect, autocommit=True) as connection:
        connection.execute(sql.SQL("create database {}").format(sql.Identifier(name)))
        try:
            follow_tutorial(project, environment, name)
        finally:
            connection.execute(sql.SQL("drop database {} with (force)").format(sql.Identifier(name)))


if __name__ == "__main__":
    main()
