-- purpose: mute an error group's alerts in the log, and write an audit entry
-- params:  fingerprint bigint, target jsonb, actor, source text; reason text (or null)
-- returns: id of the audit entry; no row if it is already muted with this reason or doesn't exist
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
