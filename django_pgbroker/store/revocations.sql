-- The SQL for revocations.py: the IDs and stamps of revoked Celery tasks.


-- name: add_revocations
-- purpose: store or renew revocations, and delete more expired ones than that
-- params:  tenant text, keys text[] (sorted, unique), days int
-- returns: whether the tenant exists
-- locks:   the given keys in order, waited for; expired rows, skipping locked rows
-- index:   tenant_name_key, revocation_pkey, revocation_expiry
with owner as materialized (
    select id from pgbroker.tenant where name = %(tenant)s::text
),
pruned as (
    delete from pgbroker.revocation
    where ctid = any (array(
        select ctid
        from pgbroker.revocation
        where tenant_id = (select id from owner)
          and expires_at < (select pgbroker.clock())
          and key <> all (%(keys)s::text[])
        order by expires_at
        limit 100 + cardinality(%(keys)s::text[])
        for update skip locked
    ))
),
added as (
    insert into pgbroker.revocation (tenant_id, key, expires_at)
    select owner.id, key, pgbroker.clock() + make_interval(days => %(days)s::int)
    from owner, unnest(%(keys)s::text[]) as key
    on conflict (tenant_id, key) do update set expires_at = excluded.expires_at
)
select exists (select from owner);


-- name: find_revocations
-- purpose: list a tenant's revocations, newest first
-- params:  tenant text, most bigint
-- returns: key
-- index:   tenant_name_key, revocation_expiry
select key
from pgbroker.revocation
where tenant_id = (select id from pgbroker.tenant where name = %(tenant)s::text)
  and expires_at > (select pgbroker.clock())
order by expires_at desc
limit %(most)s::bigint;


-- name: has_revocation
-- purpose: check the ID and the stamps of one task
-- params:  tenant text, keys text[]
-- returns: a row for each key that is revoked
-- index:   tenant_name_key, revocation_pkey
select key
from (
    select key, expires_at
    from pgbroker.revocation
    where tenant_id = (select id from pgbroker.tenant where name = %(tenant)s::text) and key = any (%(keys)s::text[])
    offset 0
) as found
where expires_at > pgbroker.clock();
