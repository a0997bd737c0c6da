-- purpose: scan the next keys whose period is over, and lock those that are free
-- params:  after timestamptz, after_key text (the last key of the previous batch), batch bigint
-- returns: the locked keys, and held_until and the ID of the batch's last key (null: the batch was not full)
-- moves:
-- locks:   the free keys' rows, skipping locked rows
-- index:   job_key_expiry, job_key_pkey, job_pkey
with due as materialized (
    select id, held_until
    from pgbroker.job_key
    where (held_until, id) > (%(after)s::timestamptz, %(after_key)s::uuid) and held_until <= (select pgbroker.clock())
    order by held_until, id
    limit %(batch)s::bigint
),
locked as materialized (
    select id
    from pgbroker.job_key
    where id = any (array(select id from due)) and not {{ is_key_held }}
    for update skip locked
)
select array(select id from locked)::text, last.held_until, last.id::text
from (select count(*) as keys from due) as seen
left join (select * from due order by held_until desc, id desc limit 1) as last on keys = %(batch)s::bigint
