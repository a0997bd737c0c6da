-- purpose: read the results of a half-open breaker's probes
-- params:  ids bigint[], since timestamptz (when it became half-open), queue_id bigint (the guarded queue, or null),
--          is_overdue boolean (give up on probes that no worker has claimed)
-- returns: id, 'passed' | 'failed' | 'waiting' | 'gone' (it won't give a result soon, and must be replaced)
-- moves:
-- locks:   none
-- index:   job_pkey, execution_pkey
-- 'failed' is checked first, because a job that waits for a retry is pending like one that hasn't run. A claim from
-- before the breaker became half-open isn't a probe, whatever its outcome.
select
    probe.id,
    case
        when (
            select count(*)
            from pgbroker.execution
            where job_id = probe.id
              and outcome in ({{ outcome.failed }}, {{ outcome.timed_out }}, {{ outcome.lost }})
              and finished_at >= %(since)s::timestamptz
              and leased_at >= %(since)s::timestamptz
        ) > 0 then 'failed'
        when live.id is not null then case
            when live.state not in ({{ job.pending }}, {{ job.running }}) then 'gone'
            when live.queue_id is distinct from coalesce(%(queue_id)s::bigint, live.queue_id) then 'gone'
            when live.state = {{ job.pending }} and (
                %(is_overdue)s::boolean
                or (select paused_at from pgbroker.queue where queue.id = live.queue_id) is not null
                or (select quarantined_at from pgbroker.job_type where job_type.id = live.job_type_id) is not null
            ) then 'gone'
            else 'waiting'
        end
        when (
            select state
            from pgbroker.archived_job
            where archived_job.id = probe.id and finished_at >= %(since)s::timestamptz
            order by finished_at desc
            limit 1
        ) = {{ job.completed }} then 'passed'
        else 'gone'
    end
from unnest(%(ids)s::bigint[]) as probe (id)
left join lateral (
    select id, state, queue_id, job_type_id
    from pgbroker.job
    where job.id = probe.id
    offset 0
) as live on true
