-- purpose: check whether a queue has jobs that this worker could run now or later, for --until-empty; the pending jobs
--          of a paused queue don't count
-- params:  queue_id bigint, job_type_ids bigint[], versions bigint[]
-- returns: one boolean
-- moves:
-- locks:   none
-- index:   job_claim
select
    exists (
        select from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.pending }} and job_type_id = any (%(job_type_ids)s::bigint[])
          and {{ is_known_version({{ payload_version }}) }}
          and (select paused_at is null from pgbroker.queue where id = %(queue_id)s::bigint)
    )
    or exists (
        select from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.scheduled }} and job_type_id = any (%(job_type_ids)s::bigint[])
          and {{ is_known_version({{ payload_version }}) }}
    )
    or exists (
        select from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.parked }} and job_type_id = any (%(job_type_ids)s::bigint[])
          and parked_on > 0
          and (select paused_at is null from pgbroker.queue where id = %(queue_id)s::bigint)
    )
    or exists (
        select from pgbroker.job
        where queue_id = %(queue_id)s::bigint and state = {{ job.running }} and job_type_id = any (%(job_type_ids)s::bigint[])
          and {{ is_known_version({{ payload_version }}) }}
    )
