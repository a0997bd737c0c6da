-- purpose: open the breaker of a renamed job type in place of the open breakers of its former names, and close those
-- params:  name text, former_names text[]
-- returns: nothing
-- moves:
-- locks:   those breakers' rows by name, and only if a former one is not closed
-- index:   breaker_name_key
-- A breaker that is not closed only changes to take over an operator's hold. A half-open one starts probing again.
with locked as materialized (
    select id, name = %(name)s::text as is_current, state, changed_by, change_reason,
        case when state = {{ breaker.half_open }} then pgbroker.clock() else probes_at end as probes_at
    from pgbroker.breaker
    where name = any (%(former_names)s::text[] || %(name)s::text)
      and exists (select from pgbroker.breaker where name = any (%(former_names)s::text[]) and state > {{ breaker.closed }})
    order by name collate "C"
    for no key update
),
source as materialized (
    select * from locked where state > {{ breaker.closed }} order by probes_at is null desc, is_current desc limit 1
),
changes as materialized (
    select locked.id, locked.state as from_state, {{ breaker.open }} as to_state, source.changed_by, source.change_reason, source.probes_at
    from locked, source
    where locked.is_current and not source.is_current
    union all
    select id, state, {{ breaker.closed }}, null, 'replaced by ' || %(name)s::text, null
    from locked
    where not is_current and state > {{ breaker.closed }}
),
changed as (
    update pgbroker.breaker
    set state = to_state, changed_at = pgbroker.clock(), changed_by = changes.changed_by,
        change_reason = changes.change_reason, probes_at = changes.probes_at, probe_ids = '{}'
    from changes
    where breaker.id = changes.id
)
insert into pgbroker.breaker_change (breaker_id, from_state, to_state, actor, reason)
select id, from_state, to_state, changed_by, change_reason
from changes
