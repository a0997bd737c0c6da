-- purpose: unmute an error group, and write an audit entry
-- params:  fingerprint bigint, target jsonb, actor, source text; reason text (or null)
-- returns: id of the audit entry; no row if it isn't muted or doesn't exist
-- moves:
-- locks:   the group's row
-- index:   error_group_pkey
with held as materialized (
    select fingerprint, muted_at, muted_by, mute_reason
    from pgbroker.error_group
    where fingerprint = %(fingerprint)s::bigint and muted_at is not null
    for no key update
), unmuted as (
    update pgbroker.error_group
    set muted_at = null, muted_by = null, mute_reason = null
    where fingerprint = (select fingerprint from held)
)
{{ audit_action(
    'error.unmute', %(target)s::jsonb,
    jsonb_build_object('muted_at', muted_at, 'muted_by', muted_by, 'mute_reason', mute_reason),
    jsonb_build_object('muted_at', null)
) }}
from held
returning id
