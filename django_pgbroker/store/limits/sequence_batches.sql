-- The SQL for claiming several consecutive jobs of a sequence at once. Only the outbox's handler can keep them in order.


-- name: claim_followers
-- purpose: lease the jobs that directly follow each sequence head that admit_jobs has just leased
-- params:  queue_id bigint, job_type_ids bigint[], versions bigint[], lease_seconds float8, worker_id bigint,
--          registration text (all as for claim_jobs), most bigint (jobs per sequence, with the head)
-- returns: one ClaimedJob per row, unordered, with the ID of the job that it follows
-- moves:   parked -> pending, pending -> running
-- locks:   job rows, skipping locked rows; the transaction holds the keys
-- index:   job_pkey, job_sequence, limit_key_pkey
-- A head stays alone if a limit applies to it, if it is a breaker's probe, or if it has failed or was lost before.
-- The followers end at the first job that can't run now. The heads share the rest of the claim's batch.
with {{ claim_gate }},
admitted as materialized (
    select job.*, keys
    from (select id, count(*) as keys from unnest({{ passed('pgbroker.needed_by', bigint[]) }}) as id group by id) as needed
    cross join lateral (
        select id, state, sequence_id, job_type_id, attempt, lapses, started_at from pgbroker.job where job.id = needed.id offset 0
    ) as job
    where state = {{ job.running }}
),
head as materialized (
    select *, id + 1 as next_id
    from admitted
    where keys = 1 and sequence_id is not null and attempt = 1 and lapses = 0
      and job_type_id = any ((select open_types from gate)::bigint[])
),
listed as materialized (
    select
        member.id, head.sequence_id, head.job_type_id, head.started_at,
        lag(member.id, 1, head.id) over (partition by head.id order by member.id) as follows
    from head
    cross join lateral (
        select member.id
        {{ sequence_members(head.sequence_id, head.next_id) }}
        order by member.sequence_id, member.id
        limit least(
            %(most)s::bigint - 1,
            greatest(({{ passed('pgbroker.slots', bigint[]) }})[1] - (select count(*) from admitted), 0) / (select count(*) from head)
        )
    ) as member
),
follower as materialized (
    select *
    from (
        select listed.*, bool_and(job.id is not null) over (partition by listed.sequence_id order by listed.id) as is_next
        from listed
        left join lateral (
            select id
            from (select * from pgbroker.job where job.id = listed.id offset 0 for no key update skip locked) as job
            where (state = {{ job.pending }} or parked_on = listed.sequence_id)
              and (queue_id, job_type_id, sequence_id, lapses) = (%(queue_id)s::bigint, listed.job_type_id, listed.sequence_id, 0)
              and expires_at > pgbroker.clock()
              and {{ is_known_version({{ payload_version }}) }}
        ) as job on true
    ) as checked
    where is_next
),
saved as (
    update pgbroker.limit_key
    set job_ids = job_ids || added.ids
    from (
        select (select ctid {{ find_key(sequence_id) }}) as row_version, array_agg(id) as ids from follower group by sequence_id
    ) as added
    where limit_key.ctid = added.row_version
),
leased as (
    update pgbroker.job as job
    {{ set_lease(case when id in (select id from follower where started_at is not null) then pgbroker.clock() end) }},
        parked_reason = null,
        parked_on = null
    where id = any (array(select id from follower))
    returning job.*
),
claimed as (
    select leased.*, follows from leased full join follower using (id)
)
{{ claimed_jobs(0, array[sequence_id], follows) }};
