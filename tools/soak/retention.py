"""Shorten retention from days to minutes. Only the cutoff changes: the task, its locks and its DDL are the real ones.

A partition expires when it is listed in ``soak_expired``, so it cannot be dropped before its jobs are counted.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from unittest.mock import patch

from psycopg.sql import SQL, Identifier

from django_pgbroker.maintenance.retention import PartitionPruner
from django_pgbroker.maintenance.tables import Partitioner
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.partitions import OldPartition, Partition, list_partitions
from django_pgbroker.store.retention import find_old_partitions
from example_project.bench.report import BenchError
from tools.soak.plan import Plan

_MINIMUM_AGE = " - interval '24 hours'"

#: An open transaction of a worker can still add rows to a partition that has ended.
_CUTOFF = """
select least(now() - %s, min(xact_start)) from pg_stat_activity
where datname = current_database() and backend_type = 'client backend'
    and not starts_with(application_name, 'pgbroker bench')
"""


def create_short_partitions(gateway: Gateway, plan: Plan) -> None:
    """Replace the empty partitions of the scratch database, and allow recent partitions to be dropped."""
    execute = gateway.connection.execute
    [(source, now)] = execute("select pg_get_functiondef('pgbroker.drop_partition'::regproc), now()")
    if _MINIMUM_AGE not in source:
        raise BenchError("Cannot find the minimum age in pgbroker.drop_partition().")
    execute(source.replace(_MINIMUM_AGE, ""))
    execute("create table public.soak_expired (name text primary key)")
    partitions = [each for each in list_partitions(gateway) if not each.is_default]
    for partition in partitions:
        execute(SQL("drop table pgbroker.{}").format(Identifier(partition.name)))
    period = timedelta(seconds=plan.partition_seconds)
    for parent in {each.parent for each in partitions}:
        for number in range(math.ceil(timedelta(minutes=plan.minutes) / period) + 1):
            start = now + number * period
            execute(
                "select pgbroker.create_partition(%s, %s, %s, %s)",
                [parent, f"{parent}_{number}", start, start + period],
            )
    Partitioner().tick(gateway, 0)


def find_due_partitions(gateway: Gateway, plan: Plan) -> list[Partition]:
    [(cutoff,)] = gateway.connection.execute(_CUTOFF, [timedelta(seconds=plan.retention_seconds)])
    return [each for each in list_partitions(gateway) if each.upper and each.upper <= cutoff]


def expire(gateway: Gateway, partition: Partition) -> None:
    gateway.connection.execute("insert into public.soak_expired values (%s) on conflict do nothing", [partition.name])


@contextmanager
def short_retention(plan: Plan) -> Iterator[None]:
    """Make the retention task of this process run often and use the short cutoff."""
    with (
        patch.object(PartitionPruner, "interval_seconds", plan.retention_interval_seconds),
        patch("django_pgbroker.maintenance.retention.find_old_partitions", _find_expired),
        patch("django_pgbroker.store.retention.find_old_partitions", _find_expired),
    ):
        yield


def _find_expired(gateway: Gateway, days: int) -> list[OldPartition]:
    names = {name for (name,) in gateway.connection.execute("select name from public.soak_expired")}
    return [each for each in find_old_partitions(gateway, 0) if each.name in names]
