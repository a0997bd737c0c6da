-- purpose: have no log line alarm anybody for this error any more, and record who said so, in one statement
-- params:  fingerprint bigint, target jsonb, actor, source text; reason text (or null)
-- returns: id of the entry; no row when it is muted with this reason already, or there is no such group
-- moves:
-- locks:   the group's row
-- index:   error_group_pkey
with held as materialized (
    select fingerprint, muted_at, muted_by, mute_reason
    from pgbroker.error_group
    where fingerprint = %(fingerprint)s::bigint
      and (muted_at is null or mute_reason is distinct from %(reason)s::text)
    for no key update
), muted as (
    update pgbroker.error_group
    set muted_at = pgbroker.clock(), muted_by = %(actor)s::text, mute_reason = %(reason)s::text
    where fingerprint = (select fingerprint from held)
)
{{ audit_action(
    'error.mute', %(target)s::jsonb,
    jsonb_build_object('muted_at', muted_at, 'muted_by', muted_by, 'mute_reason', mute_reason),
    jsonb_build_object('muted_at', pgbroker.clock())
) }}
from held
returning id
