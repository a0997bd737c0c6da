"""Scripts read the header line of a piped list, so it keeps the released column names."""

import pytest

from tests.management.commands import run

RELEASED_HEADERS = {
    "jobs list": "id,state,type,queue,tenant,priority,attempt,created,due,worker",
    "jobs list --state dead": "id,state,type,queue,tenant,attempt,created,finished,error,reason",
    "errors list": "fingerprint,class,message,seen,dead,tenants,types,first seen,last seen,flags",
    "queues list": "queue,pending,oldest,running,scheduled,parked,blocked,ageing,paused,until,reason",
    "workers list": "id,name,state,heartbeat,running,queues,leaves,ordered,host,pid,version,up",
    "breakers list": "breaker,state,failures,successes,since,probes,by,reason",
    "types list": "job type,quarantined,by,reason,deaths,breakers,declared",
    "groups list": "id,group,tenant,state,done,members,created,marks,culprit",
    "signals list": "signal,tenant,state,jobs,nearest deadline,sent,by",
    "schedules list": "id,schedule,tenant,runs,when,next,standing,last,owner",
    "schedules next": "next,in,id,schedule,tenant,runs,when,standing",
    "audit": "id,time,actor,source,action,count,target,reason,change",
}


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("command", "header"), RELEASED_HEADERS.items())
def test_piped_header_is_unchanged(broker_database, command, header):
    printed = run(*f"pgbroker_{command}".split()).out

    assert printed.splitlines()[0].split("\t")[: header.count(",") + 1] == header.split(",")
