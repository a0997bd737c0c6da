-- The SQL for move_receipts.py. A receipt is a row of job_key without a job, so it outlasts its job and that job's history.


-- name: lock_move_receipts
-- purpose: let one move at a time compare its batch with the receipts, and store it
-- returns: one row
-- locks:   one advisory lock, until the end of the transaction
select pg_advisory_xact_lock(hashtextextended('pgbroker.move', 0));


-- name: find_move_receipts
-- purpose: find the receipts whose IDs start with a digest
-- params:  digests text[] (24 hexadecimal digits each)
-- returns: id
-- index:   job_key_pkey
select receipt.id
from (
    select (digest || '00000000')::uuid as first_id, (digest || 'ffffffff')::uuid as last_id
    from unnest(%(digests)s::text[]) as digest
    offset 0
) as bounds
cross join lateral (
    select id, held_until from pgbroker.job_key
    where id between first_id and last_id
    offset 0
) as receipt
where held_until > pgbroker.clock();


-- name: add_move_receipts
-- purpose: store receipts, which maintenance deletes once they have expired
-- params:  ids text[] (unique), seconds float8
-- locks:   the new rows
-- index:   job_key_pkey
insert into pgbroker.job_key (id, held_until)
select id, pgbroker.clock() + make_interval(secs => %(seconds)s::float8)
from unnest(%(ids)s::uuid[]) as id
on conflict (id) do update set held_until = excluded.held_until;


-- name: delete_move_receipts
-- purpose: delete the receipts of messages that have left their source
-- params:  ids text[]
-- locks:   the receipts' rows
-- index:   job_key_pkey
delete from pgbroker.job_key where id = any (%(ids)s::uuid[]);
