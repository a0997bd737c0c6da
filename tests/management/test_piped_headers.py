"""Scripts read the header line of a piped list, so its columns keep their names and positions."""

import pytest

from tests.management.commands import run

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

    assert printed.splitlines()[0].split("\t") == header.split(",")
