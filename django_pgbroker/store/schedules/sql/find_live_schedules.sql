-- purpose: find the schedules that have an unfinished job or run group from an earlier occurrence, ignoring backfills
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   none; the caller has locked the schedules
-- index:   schedule_run_made, job_pkey, run_group_pkey
-- This checks the latest 20 occurrences up to now, and 20 with future times, which were created while the clock was
-- ahead.
select asked.id
from unnest(%(ids)s::bigint[]) as asked (id)
where exists (
    select
    from (
        (
            select job_id, run_group_id
            from pgbroker.schedule_run
            where schedule_id = asked.id and state = {{ occurrence.made }} and cause <> {{ cause.backfill }}
                and scheduled_for <= (select pgbroker.clock() + interval '1 minute')
            order by scheduled_for desc
            limit 20
        )
        union all
        (
            select job_id, run_group_id
            from pgbroker.schedule_run
            where schedule_id = asked.id and state = {{ occurrence.made }} and cause <> {{ cause.backfill }}
                and scheduled_for > (select pgbroker.clock() + interval '1 minute')
            order by scheduled_for desc
            limit 20
        )
    ) as run
    left join lateral (select job.id from pgbroker.job where job.id = run.job_id limit 1) as live_job on true
    left join lateral (
        select run_group.id
        from pgbroker.run_group
        where run_group.id = run.run_group_id and run_group.ended_at is null
        limit 1
    ) as live_group on true
    where live_job.id is not null or live_group.id is not null
);
