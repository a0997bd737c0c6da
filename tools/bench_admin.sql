-- The data for bench_admin.py: 10 million finished jobs over 10 weeks, 1 million live jobs, 20 queues and 50 job types.
truncate pgbroker.queue, pgbroker.job_type, pgbroker.schedule, pgbroker.schedule_run, pgbroker.worker, pgbroker.run_group
restart identity;
insert into pgbroker.queue (name) select 'queue' || n from generate_series(1, 20) as n;
insert into pgbroker.job_type (name) select 'shop.work_' || n from generate_series(1, 50) as n;
select setval('pgbroker.tenant_id_seq', 1);
insert into pgbroker.tenant (name) select 'tenant' || n from generate_series(2, 100) as n;

do $$
declare
    parent text;
    start timestamptz;
begin
    for weeks in 1..11 loop
        start := date_trunc('week', now()) - weeks * interval '7 days';
        foreach parent in array array['archived_job_finished', 'execution'] loop
            execute format(
                'create table pgbroker.%I partition of pgbroker.%I for values from (%L) to (%L)',
                parent || to_char(start, '_IYYY"w"IW'), parent, start, start + interval '7 days'
            );
        end loop;
    end loop;
end
$$;

insert into pgbroker.worker (name, hostname, process_id, version, queues, job_type_ids, concurrency, heartbeat_seconds)
select 'worker' || n, 'host', n, '1', jsonb_build_object('queue' || 1 + n % 18, 1), array(select generate_series(1, 50)), 20, 86400
from generate_series(1, 50) as n;

-- Queue 20, job type 50 and tenant 100 have no jobs, which is the worst case for a filter.
create temporary view numbered as
select n as id, 1 + n % 97 as tenant_id, 1 + n % 19 as queue_id, 1 + n % 47 as job_type_id,
    case when n % 1000 < 100 then 1 + n / 1000 end as run_group_id,
    jsonb_build_object('order_id', n, 'email', 'customer' || n || '@example.com', 'note', md5(n::text)) as arguments
from (select generate_series(1, 11000000) as n) as numbers;

insert into pgbroker.archived_job (
    id, tenant_id, queue_id, job_type_id, run_group_id, arguments, correlation_id, created_at, available_at, finished_at,
    state, fingerprint, error_class, error_message, priority, attempt, max_attempts, deaths, interruptions, version
)
select numbered.*, 'request-' || id, at, at, at, case when dead then 13 when id % 5000 = 1 then 11 else 10 end,
    case when dead then 1 + id / 100 % 1000 end, case when dead then 'shop.CardRefused' end,
    case when dead then 'The bank refused order ' || id end, 0, 1, 3, 0, 0, 1
from numbered, lateral (select now() - (10000000 - id) * interval '0.6 s' as at, id % 100 = 0 as dead) as job
where id <= 10000000;

insert into pgbroker.execution (
    job_id, lease_token, tenant_id, queue_id, job_type_id, worker_id, leased_at, finished_at, run_microseconds, attempt,
    outcome, fingerprint, error_class, error_message
)
select id, id, tenant_id, queue_id, job_type_id, 1 + id % 50, created_at, finished_at, 20000, 1,
    case when state = 13 then 2 else 1 end, fingerprint, error_class, error_message
from pgbroker.archived_job;

insert into pgbroker.job (
    id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, claim_order, state, parked_reason, parked_on
) overriding system value
select id, tenant_id, queue_id, job_type_id, run_group_id, at, at, at, state,
    case when state = 4 then 6 end, case when state = 4 then -job_type_id end
from numbered, lateral (
    select now() - (11000000 - id) * interval '3 ms' as at,
        case when id % 100 < 80 then 0 when id % 100 < 95 then 2 when id % 100 < 98 then 3 else 4 end as state
) as job
where id > 10000000;

update pgbroker.job
set state = 1, attempt = 1, worker_id = 1 + id % 50, lease_token = id, leased_at = now(), lease_expires_at = now(),
    started_at = case when id % 3 > 0 then now() end
where id <= 10001250 and state = 0;

insert into pgbroker.job_payload (job_id, arguments, correlation_id)
select id, arguments, 'request-' || id from numbered where id > 10000000;
select setval('pgbroker.job_id_seq', 11000000);

insert into pgbroker.job_tag (job_id, tenant_id, tag)
select id, tenant_id, tag from numbered, unnest(array['order:' || id, 'billing']) as tag where id % 10 = 0;

insert into pgbroker.stat_minute
select date_trunc('minute', now()) - minutes * interval '1 min', 1 + n % 50, 1 + n % 19, 1 + n % 47,
    case when n % 50 = 0 then 2 else 1 end, n % 13, n % 11, 1, 750 * 2 ^ (n % 13), 750 * 2 ^ (n % 11)
from generate_series(10080, 0, -1) as minutes, generate_series(1, 200) as n;

insert into pgbroker.run_group (tenant_id, name, sealed_at, member_count, completed_count, failed_count)
select 1, 'import ' || n, now(), 100, 90, 1 from generate_series(1, 11000) as n;

insert into pgbroker.error_group (fingerprint, error_class, message, first_seen_at, last_seen_at, last_job_id, seen_count, dead_count)
select n, 'shop.CardRefused', 'The bank refused order ' || n, now() - n * interval '1 h', now(), n, 100, 100
from generate_series(1, 1000) as n;

insert into pgbroker.error_group_member (fingerprint, tenant_id, queue_id, job_type_id, last_seen_at, seen_count)
select n, tenant, 1 + n % 19, 1 + n % 47, now(), 10 from generate_series(1, 1000) as n, generate_series(1, 10) as tenant;

insert into pgbroker.audit_entry (actor, source, action) select 'user' || n % 9, 'ui', 'job.cancel' from generate_series(1, 100000) as n;

insert into pgbroker.schedule_run (schedule_id, scheduled_for, job_id)
select 1 + n % 200, now() - (100000 - n) * interval '1 min', n * 100 - 1 from generate_series(1, 100000) as n;
