-- purpose: replace an error group's note, and write an audit entry
-- params:  fingerprint bigint, target jsonb, note text (null removes it), actor, source text; reason text (or null)
-- returns: id of the audit entry; no row if the note is unchanged or the group doesn't exist
-- moves:
-- locks:   the group's row
-- index:   error_group_pkey
with held as materialized (
    select fingerprint, note
    from pgbroker.error_group
    where fingerprint = %(fingerprint)s::bigint and note is distinct from %(note)s::text
    for no key update
), noted as (
    update pgbroker.error_group
    set note = %(note)s::text,
        noted_at = case when %(note)s::text is not null then pgbroker.clock() end,
        noted_by = case when %(note)s::text is not null then %(actor)s::text end
    where fingerprint = (select fingerprint from held)
)
{{ audit_action(
    'error.note', %(target)s::jsonb,
    jsonb_build_object('note', note), jsonb_build_object('note', %(note)s::text)
) }}
from held
returning id
