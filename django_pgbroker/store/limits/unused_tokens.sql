-- The SQL for unused_tokens.py.


-- name: list_unused_tokens
-- purpose: pass on the rate limit tokens of jobs that are about to be released, for lock_freed_keys and return_tokens
-- params:  ids bigint[] (sorted, unique), and by the same position: tokens bigint[] (fencing tokens)
-- locks:   none; lock_outcomes holds the jobs
-- index:   job_running
-- Without these claims, the bucket might have overflowed since. So its refill is deducted, and it never has more tokens
-- than if the jobs had not been claimed. A job that was claimed before an operator set the limit took none of its tokens.
-- The jobs of a gathered chunk get nothing back, because they have paid together.
with released as materialized (
    select array_agg(id order by id) as ids, array_agg(leased_at order by id) as times
    from pgbroker.job
    where {{ can_acknowledge }} and exists (select from pgbroker.job_limit where kind = {{ limit.rate }})
      and job_type_id not in (select job_type_id from pgbroker.limit_job_type where limit_id < 0)
),
unused as (
    select
        key_id,
        sum(cost) - {{ refill_rate }} * abs(date_part('epoch', pgbroker.clock() - min((select times from released)[position]))) as tokens
    from ({{ job_keys((select ids from released)) }}) as paid
    cross join lateral (select * from pgbroker.job_limit where job_limit.id = limit_id offset 0) as job_limit
    where kind = {{ limit.rate }} and (overridden_at > (select times from released)[position]) is not true
    group by key_id, maximum, per_seconds, burst
)
select set_config('pgbroker.unused_keys', coalesce(array_agg(key_id order by key_id), '{}')::text, true)
    || set_config('pgbroker.unused_tokens', coalesce(array_agg(tokens order by key_id), '{}')::text, true) is null
from unused
where tokens > 0;


-- name: return_tokens
-- purpose: put the tokens from list_unused_tokens back into their buckets
-- locks:   nothing new; lock_freed_keys holds the keys
-- index:   limit_key_pkey
update pgbroker.limit_key
set tokens = tokens + ({{ passed('pgbroker.unused_tokens', float8[]) }})[width_bucket(id, {{ passed('pgbroker.unused_keys', bigint[]) }})]
where ctid = any (array(
    select (select ctid {{ find_key(unused.id) }})
    from (
        select unnest({{ passed('pgbroker.unused_keys', bigint[]) }})
        intersect
        select unnest({{ passed('pgbroker.held_keys', bigint[]) }})
    ) as unused (id)
));
