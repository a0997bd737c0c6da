"""Under row-level security, an index can only evaluate leakproof conditions.

``coalesce()`` isn't leakproof, nor is arithmetic on a column or, in some releases, on the result of a subquery. Compute
the whole value first: in a subquery, a materialized CTE or a ``FROM`` item with ``offset 0``.
"""

import re
from collections import Counter

import pytest
from django.db import transaction

from django_pgbroker.store.statement import statement, statement_names
from tests.row_level_security.roles import run_sql

pytestmark = pytest.mark.oldest

PLANNER = (
    "set local plan_cache_mode = force_generic_plan; set local jit = off; set local enable_seqscan = off;"
    "set local enable_bitmapscan = off; set local enable_hashjoin = off; set local enable_mergejoin = off;"
    "set local enable_partition_pruning = off"
)


def count_index_conditions(text, role):
    names = list(dict.fromkeys(re.findall(r"%\((\w+)\)s", text)))
    numbered = text % {name: f"${number}" for number, name in enumerate(names, 1)}
    nulls = f"({', '.join('null' for _ in names)})" if names else ""
    with transaction.atomic():
        run_sql(f"{PLANNER}; set local role {role}; deallocate all; prepare probe as {numbered}")
        plan = "\n".join(line for (line,) in run_sql(f"explain (costs off) execute probe{nulls}"))
    counts = Counter()
    for index, condition in re.findall(r"using (\w+) on .*\n *Index Cond: (.*)", plan):
        counts[index] += 1 + condition.count(" AND ")
    return counts


@pytest.mark.parametrize("prefix", ["claim_", pytest.param("", marks=pytest.mark.slow)])
def test_no_statement_loses_an_index_condition(roles, prefix):
    lost = {}
    for name in [name for name in statement_names() if name.startswith(prefix)]:
        text = statement(name).text.rpartition("cursor for")[2]
        if text.startswith(("fetch", "close")):
            continue
        if missing := count_index_conditions(text, "none") - count_index_conditions(text, roles.user("owner")):
            lost[name] = missing

    assert lost == {}


def test_a_condition_that_is_not_leakproof_is_noticed(roles):
    text = "select from pgbroker.job where id = coalesce(%(id)s::bigint, 0)"

    assert count_index_conditions(text, "none") == {"job_pkey": 1}
    assert count_index_conditions(text, roles.user("owner")) == {}
