"""``count_usable_cpus()`` follows the CPU affinity and the cgroup quotas."""

import os
import subprocess
import sys

import pytest

from django_pgbroker.runtime.cpus import count_usable_cpus

V2 = "30 23 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw\n"
V1 = "31 23 0:27 {} /cg/cpu rw - cgroup cgroup rw,cpu,cpuacct\n32 23 0:28 / /cg/set rw - cgroup cgroup rw,cpuset\n"


@pytest.fixture
def count(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: set(range(16)), raising=False)

    def count(cgroup, mounts, files):
        for name, text in {"proc/self/cgroup": cgroup, "proc/self/mountinfo": mounts, **files}.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_bytes(os.fsencode(text))
        return count_usable_cpus(tmp_path)

    return count


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("200000 100000\n", 2),
        ("250000 100000\n", 3),
        ("1000 100000\n", 1),
        ("6400000 100000\n", 16),
        *((text, 16) for text in ("max 100000\n", "", "5", "1 0", "0 1", "-1 1", "1 2 3", "\udcff", "9" * 400 + " 1")),
    ],
)
def test_v2_quota(count, text, expected):
    assert count("0::/\n", V2, {"cg/cpu.max": text}) == expected


@pytest.mark.parametrize(("own", "parent", "expected"), [("max", 3, 3), (2, 3, 2), (5, 3, 3)])
def test_lowest_quota_of_own_cgroup_and_ancestors(count, own, parent, expected):
    files = {"cg/a/b:c/cpu.max": f"{own} 1", "cg/a/cpu.max": f"{parent} 1", "cg/other/cpu.max": "1 1", "cpu.max": "1 1"}
    assert count("0::/a/b:c\n", V2, files) == expected


@pytest.mark.parametrize(("mounted", "directory"), [("/", "cg/cpu/docker/a b"), (r"/docker/a\040b", "cg/cpu")])
@pytest.mark.parametrize(("quota", "expected"), [(150_000, 2), (-1, 16)])
def test_v1_quota(count, mounted, directory, quota, expected):
    files = {f"{directory}/cpu.cfs_quota_us": f"{quota}\n", f"{directory}/cpu.cfs_period_us": "100000\n"}
    assert count("4:cpu,cpuacct:/docker/a b\n3:cpuset:/\n0::/\n", V2 + V1.format(mounted), files) == expected


@pytest.mark.parametrize("cgroup", ["", "nonsense", "0::/../other\n", "0::/a\0b\n", "4:cpu:/elsewhere\n"])
def test_odd_files_set_no_limit(count, cgroup):
    files = {"other/cpu.max": "1 1", "cg/cpu.max/is_a_directory": ""}
    assert count(cgroup, f"nonsense\n - \n{V2}{V1.format('/docker')}", files) == 16


@pytest.mark.parametrize(("cpus", "expected"), [(8, 8), (None, 1)])
def test_without_affinity_or_proc(tmp_path, monkeypatch, cpus, expected):
    monkeypatch.delattr(os, "sched_getaffinity", raising=False)
    monkeypatch.setattr(os, "cpu_count", lambda: cpus)
    assert count_usable_cpus(tmp_path) == expected


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "sched_setaffinity"), reason="Requires CPU affinity.")
def test_real_affinity():
    code = (
        "import os; from django_pgbroker.runtime.cpus import count_usable_cpus; "
        "os.sched_setaffinity(0, {min(os.sched_getaffinity(0))}); print(count_usable_cpus())"
    )
    assert subprocess.check_output([sys.executable, "-c", code], text=True, timeout=60) == "1\n"
