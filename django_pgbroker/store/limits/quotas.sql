-- The SQL for quotas.py: measure the usage of queue depth limits and tenant quotas.


-- fragment: recent_enqueues
-- Up to "most" rows that count towards the enqueue rate of the tenant "name", oldest first.
select expires_at, jobs
from pgbroker.enqueue_count
where tenant_id = (select id from pgbroker.tenant where name = %(name)s::text) and expires_at > pgbroker.clock()
order by expires_at
limit %(most)s::bigint


-- fragment: waiting_jobs_of_tenant
-- The IDs of up to "most" waiting jobs of the tenant "name". The index job_tenant leaves out the first tenant.
-- With an equality, the planner would drop the ORDER BY and could scan the table for a tenant that has few jobs.
with tenant as materialized (
    select id from pgbroker.tenant where name = %(name)s::text
)
(
    select id
    from pgbroker.job
    where tenant_id between (select id from tenant) and (select id from tenant) and tenant_id > 1
      and state <> {{ job.running }}
    order by tenant_id
    limit %(most)s::bigint
)
union all
(
    select id
    from pgbroker.job
    where (select id from tenant) = 1 and tenant_id = 1 and state <> {{ job.running }}
    limit %(most)s::bigint
)


-- name: find_enqueue_delay
-- purpose: find when a number of jobs will no longer count towards a tenant's enqueue rate
-- params:  name text, most bigint (the number of jobs)
-- returns: the seconds from now; 0 if fewer jobs count
-- index:   enqueue_count_tenant, tenant_name_key
select coalesce(extract(epoch from min(expires_at) - pgbroker.clock())::float8, 0)
from (
    select expires_at, sum(jobs) over (order by expires_at) as freed
    from (
        {{ recent_enqueues }}
    ) as recent
) as summed
where freed >= %(most)s::bigint;


-- name: record_enqueues
-- purpose: count new jobs towards a tenant's enqueue rate
-- params:  name text, jobs int, period float8
-- locks:   only the new row
-- index:   tenant_name_key
insert into pgbroker.enqueue_count (tenant_id, expires_at, jobs)
select id, pgbroker.clock() + make_interval(secs => %(period)s::float8), %(jobs)s::int
from pgbroker.tenant
where name = %(name)s::text;


-- name: prune_enqueue_counts
-- purpose: delete the rows that no longer count towards an enqueue rate
-- params:  batch bigint
-- locks:   the deleted rows, which nothing else locks
-- index:   enqueue_count_tenant, enqueue_count_pkey
delete from pgbroker.enqueue_count
where id = any (array(
    select expired.id
    from pgbroker.tenant
    cross join lateral (
        select id
        from pgbroker.enqueue_count
        where tenant_id = tenant.id and expires_at <= (select pgbroker.clock())
        order by expires_at
        limit %(batch)s::bigint
    ) as expired
    limit %(batch)s::bigint
));


-- name: count_queue_depth
-- purpose: count the waiting jobs of a queue, up to a bound
-- params:  name text, most bigint
-- returns: the count
-- index:   job_claim, job_due, job_blocked, job_parked, queue_name_key
-- The caller's connection allows sequential scans. Each ORDER BY selects the partial index of its state instead.
with queue as materialized (
    select id from pgbroker.queue where name = %(name)s::text
)
select count(*)
from (
    (
        select from pgbroker.job where state = {{ job.pending }} and queue_id = (select id from queue)
        order by claim_order limit %(most)s::bigint
    )
    union all
    (
        select from pgbroker.job where state = {{ job.scheduled }} and queue_id = (select id from queue)
        order by available_at limit %(most)s::bigint
    )
    union all
    (
        select from pgbroker.job where state = {{ job.blocked }} and queue_id = (select id from queue)
        order by id limit %(most)s::bigint
    )
    union all
    (
        select from pgbroker.job where state = {{ job.parked }} and queue_id = (select id from queue)
        order by parked_on limit %(most)s::bigint
    )
    limit %(most)s::bigint
) as waiting;


-- name: count_recent_enqueues
-- purpose: count the jobs that a tenant has enqueued within the period of its enqueue rate
-- params:  name text, most bigint (rows)
-- returns: the count
-- index:   enqueue_count_tenant, tenant_name_key
select coalesce(sum(jobs), 0)
from (
    {{ recent_enqueues }}
) as recent;


-- name: count_shared_queue_depth
-- purpose: count_queue_depth, including the jobs that row-level security hides from the caller
-- params:  name text, most bigint
-- returns: the count
-- index:   job_claim, job_due, job_blocked, job_parked, queue_name_key
select pgbroker.count_queue_depth(%(name)s::text, %(most)s::bigint);


-- name: count_tenant_bytes
-- purpose: add up the size of the arguments of a tenant's waiting jobs, as JSON text
-- params:  name text, most bigint (jobs)
-- returns: the bytes
-- index:   job_tenant, job_payload_pkey, tenant_name_key
select coalesce(sum((select octet_length(arguments::text) from pgbroker.job_payload where job_id = waiting.id)), 0)
from (
    {{ waiting_jobs_of_tenant }}
) as waiting;


-- name: count_tenant_jobs
-- purpose: count the waiting jobs of a tenant, up to a bound
-- params:  name text, most bigint
-- returns: the count
-- index:   job_tenant, tenant_name_key
select count(*)
from (
    {{ waiting_jobs_of_tenant }}
) as waiting;
