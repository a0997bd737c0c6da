-- purpose: find the jobs and run groups of a schedule's unfinished occurrences, newest first: the latest 20 and the
--          oldest 20. They are marked as live, so that they are found again however many occurrences follow.
-- params:  schedule_id bigint
-- returns: job_id, run_group_id; one of them is null
-- moves:
-- locks:   the occurrences whose mark changes; the caller has locked the schedule
-- index:   schedule_run_made, schedule_run_live, schedule_run_pkey, job_pkey, run_group_pkey
-- This checks the latest 20 occurrences up to now, 20 with future times, which were created while the clock was ahead,
-- and all marked ones.
with candidate as materialized (
    (
        select id, job_id, run_group_id, is_live
        from pgbroker.schedule_run
        where schedule_id = %(schedule_id)s::bigint and state = {{ occurrence.made }} and cause <> {{ cause.backfill }}
            and scheduled_for <= (select pgbroker.clock() + interval '1 minute')
        order by scheduled_for desc
        limit 20
    )
    union
    (
        select id, job_id, run_group_id, is_live
        from pgbroker.schedule_run
        where schedule_id = %(schedule_id)s::bigint and state = {{ occurrence.made }} and cause <> {{ cause.backfill }}
            and scheduled_for > (select pgbroker.clock() + interval '1 minute')
        order by scheduled_for desc
        limit 20
    )
    union
    select id, job_id, run_group_id, is_live
    from pgbroker.schedule_run
    where schedule_id = %(schedule_id)s::bigint and is_live
), judged as materialized (
    select candidate.*, live_job.id is not null or live_group.id is not null as has_not_ended
    from candidate
    left join lateral (
        select job.id
        from pgbroker.job
        where job.id = candidate.job_id
        limit 1
    ) as live_job on true
    left join lateral (
        select run_group.id
        from pgbroker.run_group
        where run_group.id = candidate.run_group_id and run_group.ended_at is null
        limit 1
    ) as live_group on true
), marked as (
    update pgbroker.schedule_run
    set is_live = id = any (array(select id from judged where has_not_ended))
    where id = any (array(select id from judged where is_live <> has_not_ended))
)
select live.job_id, live.run_group_id
from (
    select
        judged.*,
        row_number() over (order by id desc) as from_the_latest,
        row_number() over (order by id) as from_the_oldest
    from judged
    where has_not_ended
) as live
where live.from_the_latest <= 20 or live.from_the_oldest <= 20
order by live.id desc;
