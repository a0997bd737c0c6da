-- purpose: quarantine the jobs of an error group, or release them
-- params:  fingerprint bigint, is_quarantined boolean, actor text, reason text (or null)
-- returns: fingerprint
-- moves:
-- locks:   the group's row, which the caller has locked
-- index:   error_group_pkey
update pgbroker.error_group
set quarantined_at = case when %(is_quarantined)s::boolean then pgbroker.clock() end,
    quarantined_by = case when %(is_quarantined)s::boolean then %(actor)s::text end,
    quarantine_reason = case when %(is_quarantined)s::boolean then %(reason)s::text end
where fingerprint = %(fingerprint)s::bigint
returning fingerprint
