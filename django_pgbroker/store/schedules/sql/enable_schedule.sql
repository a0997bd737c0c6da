-- purpose: enable a schedule, counting occurrences from the given time
-- params:  id bigint; counts_from, next_run_at timestamptz
-- returns: nothing
-- moves:
-- locks:   the schedule, which the caller has locked
-- index:   schedule_pkey
update pgbroker.schedule
set is_enabled = true,
    disabled_at = null,
    disabled_by = null,
    disabled_reason = null,
    counts_from = %(counts_from)s::timestamptz,
    next_run_at = %(next_run_at)s::timestamptz,
    wake_at = %(next_run_at)s::timestamptz,
    failures = 0,
    failed_at = null,
    failure = null,
    updated_at = pgbroker.clock()
where id = %(id)s::bigint;
