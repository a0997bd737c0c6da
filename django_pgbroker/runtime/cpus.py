"""Count the CPUs that this process can use. In a container, ``os.cpu_count()`` counts those of the host."""

import math
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath


def count_usable_cpus(root: Path = Path("/")) -> int:
    """Return the lowest of the CPU affinity and the cgroup quotas, rounded up. The result is at least 1.

    Files that are missing, unreadable or malformed set no limit. ``root`` is the directory that contains ``/proc``.
    """
    quotas = [quota for directory in _find_cgroups(root) if (quota := _read_quota(directory))]
    return min([_count_allowed_cpus(), *quotas])


def _count_allowed_cpus() -> int:
    if hasattr(os, "sched_getaffinity"):  # macOS doesn't have it.
        with suppress(OSError):
            return len(os.sched_getaffinity(0)) or 1
    return os.cpu_count() or 1


def _find_cgroups(root: Path) -> Iterator[Path]:
    """Yield the directories of this process's CPU cgroups and of their visible ancestors."""
    # Each line is "ID:controllers:path". In cgroup v2, the list of controllers is empty.
    memberships = re.findall(r"^\d+:([^:\n]*):(/.*)$", _read(root / "proc/self/cgroup"), re.MULTILINE)
    paths = {controller: PurePosixPath(path) for names, path in memberships for controller in names.split(",")}
    for line in _read(root / "proc/self/mountinfo").splitlines():
        with suppress(ValueError, KeyError):
            mount, filesystem = line.split(" - ")
            mounted_path, mount_point = map(_unescape, mount.split(" ")[3:5])
            kind, _, options = filesystem.split(" ")
            if kind == "cgroup2" or (kind == "cgroup" and "cpu" in options.split(",")):
                # A container may have only its own part of the hierarchy mounted.
                own = paths["" if kind == "cgroup2" else "cpu"].relative_to(mounted_path)
                if ".." not in own.parts:  # The process is outside its cgroup namespace.
                    yield from (root / mount_point.lstrip("/") / each for each in (own, *own.parents))


def _unescape(path: str) -> str:
    r"""Decode the octal escapes of ``mountinfo``, such as ``\040`` for a space."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), path)


def _read_quota(cgroup: Path) -> int | None:
    """Return a cgroup's quota in whole CPUs, or ``None``. No limit is "max" in cgroup v2 and -1 in v1."""
    text = _read(cgroup / "cpu.max") or f"{_read(cgroup / 'cpu.cfs_quota_us')} {_read(cgroup / 'cpu.cfs_period_us')}"
    with suppress(ValueError, OverflowError):
        quota, period = map(int, text.split())
        if quota > 0 and period > 0:
            return math.ceil(quota / period)
    return None


def _read(path: Path) -> str:
    try:
        return os.fsdecode(path.read_bytes())
    except (OSError, ValueError):
        return ""
