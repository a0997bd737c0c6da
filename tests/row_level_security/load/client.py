"""Random operations for two tenants on one connection. Targets are recent job IDs of either tenant."""

import json
from collections import Counter
from contextlib import nullcontext
from random import Random

from django.db import DatabaseError, connection, transaction

import django_pgbroker as broker
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.store.errors import find_sqlstate
from tests.row_level_security.load import jobs

#: The test creates the tenants with these IDs.
TENANTS = {"acme": 2, "globex": 3}

BY_JOB = {
    **dict.fromkeys(["job", "archived_job"], "id"),
    **dict.fromkeys(["job_payload", "job_progress", "job_step", "job_tag", "job_dependency", "execution"], "job_id"),
}
PARTITIONS = dict.fromkeys(["archived_job_dead", "archived_job_finished"], "id")
OTHERS = ["tenant", "run_group", "signal", "job_key"]
FOR_STAFF = ["audit_entry", "error_group", "error_group_member", "error_delta"]

WEIGHTS = {"read_rows": 50, "read_without_tenant": 2, "read_handle": 15}
PRODUCER = {**WEIGHTS, "enqueue": 10, "depend": 2, "group": 1, "signal": 1, "cancel": 3, "update": 8, "attach": 3}
BY_ROLE = {"producer": PRODUCER, "operator": {**PRODUCER, "act": 8}, "reader": WEIGHTS}

#: A raw update doesn't lock its job, so the policy also refuses it if the job finishes during the statement.
REFUSALS = {("attach", "42501"), ("update", "42501")}


def fetch(text, *params):
    with connection.cursor() as cursor:
        cursor.execute(text, params)
        return [value for (value,) in cursor.fetchall()]


class Client:
    def __init__(self, role, seed):
        self.role, self.random, self.counts = role, Random(seed), Counter()

    def run(self, operations):
        weights = BY_ROLE[self.role]
        for number, name in enumerate(self.random.choices([*weights], [*weights.values()], k=operations)):
            if number % 50 == 0:
                [newest] = fetch("select newest_job()")
            self.owner, other = self.random.sample([*TENANTS], 2)
            self.target = max(1, newest - self.random.randrange(30))
            context = nullcontext() if name == "read_without_tenant" else broker.tenant(self.owner)
            try:
                with self.random.choice([nullcontext, transaction.atomic])(), context:
                    result = getattr(self, name)()
                self.counts[name] += 1
            except (PgbrokerError, DatabaseError) as error:
                # Only raw SQL may run into a policy. Anything else means that the role lacks a privilege.
                if isinstance(error, DatabaseError) and (name, find_sqlstate(error)) not in REFUSALS:
                    raise
                result = error
                self.counts[f"{name} refused"] += 1
            assert other not in str(result), (name, self.owner, result)
        print(json.dumps(self.counts))  # noqa: T201

    def select(self, *, by_job=False):
        by_id = BY_JOB if self.role == "producer" else BY_JOB | PARTITIONS
        others = OTHERS if self.role == "producer" else OTHERS + FOR_STAFF
        table = self.random.choice([*by_id, *([] if by_job else others)])
        where = f"where {by_id[table]} between {self.target} and {self.target + 5}" if table in by_id else "limit 5"
        return fetch(f"select to_json(found) from pgbroker.{table} as found {where}")

    def read_rows(self):
        rows = self.select()
        assert all(row.get("tenant_id") in (None, TENANTS[self.owner]) for row in rows), rows
        self.counts["rows read"] += len(rows)
        return rows

    def read_without_tenant(self):
        assert self.select(by_job=True) == []

    def read_handle(self):
        return broker.JobHandle(self.target, "default").result()

    def enqueue(self):
        handler = self.random.choice([jobs.in_thread, jobs.in_transaction, jobs.in_process, jobs.in_loop])
        options = self.random.choice([{}, {"delay": 1}, {"tags": [self.owner]}, {"idempotency_key": self.target}])
        then = self.random.choice(["", "fail", "enqueue", "save"])
        return handler.using(**options).enqueue(self.owner, then).status()

    def depend(self):
        return jobs.in_thread.using(depends_on=[self.target]).enqueue(self.owner)

    def group(self):
        step = jobs.in_thread.s(self.owner)
        return broker.chord([step], step, name=f"group {self.target}").enqueue()

    def signal(self):
        return broker.send_signal(f"signal {self.target}", self.owner)

    def cancel(self):
        return broker.JobHandle(self.target, "default").cancel()

    def update(self):
        return fetch("update pgbroker.job_payload set version = 1 where job_id = %s returning arguments", self.target)

    def attach(self):
        text = "insert into pgbroker.job_tag (job_id, tenant_id, tag) values (%s, %s, gen_random_uuid()) returning tag"
        return fetch(text, self.target, self.random.choice([*TENANTS.values()]))

    def act(self):
        ids = list(range(self.target, self.target + 5))
        actions = [
            lambda: broker.redrive_jobs(ids, actor=self.owner),
            lambda: broker.run_jobs_now(ids, actor=self.owner),
            lambda: broker.set_job_priorities(ids, 5, actor=self.owner),
            lambda: broker.discard_jobs(ids, actor=self.owner),
            lambda: broker.edit_job(self.target, {"owner": self.owner}, actor=self.owner),
            lambda: broker.clone_job(self.target, actor=self.owner),
        ]
        return self.random.choice(actions)()
