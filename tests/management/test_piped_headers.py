"""Scripts read the header line of a piped list, so its columns keep their names and positions."""

import csv
from io import StringIO

import pytest
from django.core.management.base import OutputWrapper

from django_pgbroker import create_schedule, quarantine_job_type
from django_pgbroker.management.output.text import DatabaseOutput, write_rows
from tests import factories
from tests.management.commands import run
from tests.worker.handlers import declare

__all__ = ["declare"]

HEADERS = {
    "jobs list": "id,state,type,queue,tenant,priority,attempt,created,due,worker",
    "jobs list --state dead": "id,state,type,queue,tenant,attempt,created,finished,error,reason",
    "errors list": "fingerprint,class,message,seen,dead,tenants,types,first seen,last seen,flags",
    "queues list": "queue,pending,oldest,running,scheduled,parked,blocked,ageing,paused,until,reason",
    "workers list": "id,name,state,heartbeat,running,queues,paused,resize to,host,pid,version,uptime",
    "breakers list": "breaker,state,failures,successes,since,probes,by,reason",
    "types list": "job type,quarantined,by,reason,crashes,breakers,declared",
    "groups list": "id,group,tenant,state,done,members,created,flags,root cause",
    "signals list": "signal,tenant,state,jobs,nearest deadline,sent,by",
    "schedules list": "id,schedule,tenant,runs,when,next,status,last,owner",
    "schedules next": "next,in,id,schedule,tenant,runs,when,status",
    "audit": "id,time,actor,source,action,count,target,reason,change",
}


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("command", "header"), HEADERS.items())
def test_piped_header_is_unchanged(broker_database, command, header):
    printed = run(*f"pgbroker_{command}".split()).out

    assert printed.splitlines()[0].split("\t")[: header.count(",") + 1] == header.split(",")


@pytest.mark.parametrize(
    ("command", "renamed"),
    [
        ("workers list", {"leaves": "paused", "ordered": "resize to", "up": "uptime"}),
        ("types list", {"deaths": "crashes"}),
        ("groups list", {"marks": "flags", "culprit": "root cause"}),
        ("schedules list", {"standing": "status"}),
        ("schedules next", {"standing": "status"}),
    ],
)
def test_a_pipe_also_has_the_former_names(broker_database, declare, command, renamed):
    create_schedule("often", {"job": declare("t.tick")(lambda: None).name, "every": 60}, actor="test")
    for factory in (factories.WorkerFactory, factories.RunGroupFactory, factories.JobTypeFactory):
        factory()
    arguments = f"pgbroker_{command}".split()

    row = next(csv.DictReader(run(*arguments).out.splitlines(), delimiter="\t"))

    assert [row[each] for each in renamed] == [row[each] for each in renamed.values()]
    assert renamed.keys().isdisjoint(run(*arguments, terminal=True).out.split())


def test_the_database_keeps_its_position_and_stays_last():
    out = DatabaseOutput(OutputWrapper(printed := StringIO()), is_json=False)
    out.alias = "billing"

    write_rows(out, ["status"], [["late"]], former_names={"status": "standing"})

    assert printed.getvalue().splitlines() == ["status\tdatabase\tstanding\tdatabase", "late\tbilling\tlate\tbilling"]


def test_detail_pages_and_the_status_keep_their_former_lines(broker_database):
    name, parent = factories.JobTypeFactory().name, factories.RunGroupFactory()
    factories.RunGroupFactory(parent=parent, tenant=parent.tenant)
    quarantine_job_type(name, actor="test")

    assert "\ndeaths\t" in run("pgbroker_types", "show", name).out
    assert "\tmarks\tculprit\n" in run("pgbroker_groups", "show", f"#{parent.pk}").out
