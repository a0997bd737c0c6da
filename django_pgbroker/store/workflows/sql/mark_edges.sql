-- purpose: set whether edges are satisfied and whether they have failed
-- params:  ids bigint[] (sorted, unique), and by the same position: satisfied boolean[], failed boolean[], reasons text[]
-- returns: nothing
-- moves:
-- locks:   the edges, which the caller has locked
-- index:   job_dependency_pkey
update pgbroker.job_dependency
set satisfied = (%(satisfied)s::boolean[])[width_bucket(id, %(ids)s::bigint[])],
    failed_at = case when (%(failed)s::boolean[])[width_bucket(id, %(ids)s::bigint[])] then
        coalesce(failed_at, pgbroker.clock())
    end,
    reason = (%(reasons)s::text[])[width_bucket(id, %(ids)s::bigint[])]
where id = any (%(ids)s::bigint[])
