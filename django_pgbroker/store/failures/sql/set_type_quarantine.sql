-- purpose: quarantine a job type, or release it and reset its crash count
-- params:  id bigint, is_quarantined boolean, actor text, reason text (or null)
-- returns: id
-- moves:
-- locks:   the type's row, which the caller has locked
-- index:   job_type_pkey
update pgbroker.job_type
set quarantined_at = case when %(is_quarantined)s::boolean then pgbroker.clock() end,
    quarantined_by = case when %(is_quarantined)s::boolean then %(actor)s::text end,
    quarantine_reason = case when %(is_quarantined)s::boolean then %(reason)s::text end,
    death_count = case when %(is_quarantined)s::boolean then death_count else 0 end,
    deaths_since = case when %(is_quarantined)s::boolean then deaths_since end
where id = %(id)s::bigint
returning id
