-- purpose: disable a schedule
-- params:  id bigint; disabled_by, reason text (or null)
-- returns: nothing
-- moves:
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set is_enabled = false,
    disabled_at = pgbroker.clock(),
    disabled_by = %(disabled_by)s::text,
    disabled_reason = %(reason)s::text,
    updated_at = pgbroker.clock()
where id = %(id)s::bigint;
