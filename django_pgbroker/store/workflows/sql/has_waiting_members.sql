-- purpose: check whether a run group has unfinished members that aren't running
-- params:  group_id bigint
-- returns: true or false
-- moves:
-- locks:
-- index:   job_group
select exists (
    select
    from pgbroker.job
    where run_group_id = %(group_id)s::bigint and state <> {{ job.running }}
)
