-- purpose: resume the queues whose pause has expired, and write audit entries
-- params:  actor, source, reason text (for the audit)
-- returns: the name of each queue
-- moves:
-- locks:   rows of queues, skipping locked rows
-- index:
with due as materialized (
    select id, name, paused_at, paused_by, pause_reason, resume_at
    from pgbroker.queue
    where resume_at <= pgbroker.clock()
    for no key update skip locked
), resumed as (
    update pgbroker.queue
    set paused_at = null, paused_by = null, pause_reason = null, resume_at = null
    where id = any (array(select id from due))
)
{{ audit_action(
    'queue.resume', jsonb_build_object('queue', name),
    jsonb_build_object(
        'paused_at', paused_at, 'paused_by', paused_by, 'pause_reason', pause_reason, 'resume_at', resume_at
    ),
    jsonb_build_object('paused_at', null)
) }}
from due
returning target ->> 'queue';
