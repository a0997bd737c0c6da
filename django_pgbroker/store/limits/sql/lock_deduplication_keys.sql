-- purpose: lock keys, and create the rows that are missing; a second statement reads them, with a snapshot from after the wait
-- params:  keys text[] (unique)
-- returns: nothing; the row count is the number of keys created
-- moves:
-- locks:   the keys' rows in ID order; waits for a transaction that has locked or created one
-- index:   job_key_pkey
insert into pgbroker.job_key (id, held_until)
select id, pgbroker.clock()
from unnest(%(keys)s::uuid[]) as id
order by id
on conflict (id) do update set job_id = null where false
