-- purpose: pause a queue or replace its pause, and write an audit entry
-- params:  queue, actor, source text; reason text (or null); resume_at timestamptz, resume_seconds float8 (the end of
--          the pause, absolute or from now; never if both are null)
-- returns: true; no row if the queue already has this pause or doesn't exist
-- moves:
-- locks:   the queue's row
-- index:   queue_name_key
with held as materialized (
    select
        id, name, paused_at, paused_by, pause_reason, resume_at,
        coalesce(%(resume_at)s::timestamptz, pgbroker.clock() + %(resume_seconds)s::float8 * interval '1 second') as ends_at
    from pgbroker.queue
    where name = %(queue)s
      and (
          paused_at is null
          or pause_reason is distinct from %(reason)s::text
          or resume_at is distinct from coalesce(
              %(resume_at)s::timestamptz, pgbroker.clock() + %(resume_seconds)s::float8 * interval '1 second'
          )
      )
    for no key update
), paused as (
    update pgbroker.queue
    set paused_at = coalesce(paused_at, pgbroker.clock()),
        paused_by = %(actor)s::text,
        pause_reason = %(reason)s::text,
        resume_at = (select ends_at from held)
    where id = (select id from held)
    returning id, paused_at, resume_at
)
{{ audit_action(
    'queue.pause', jsonb_build_object('queue', name),
    case
        when held.paused_at is null then jsonb_build_object('paused_at', null)
        else jsonb_build_object(
            'paused_at', held.paused_at, 'paused_by', paused_by, 'pause_reason', pause_reason,
            'resume_at', held.resume_at
        )
    end,
    jsonb_build_object(
        'paused_at', paused.paused_at, 'paused_by', %(actor)s::text, 'pause_reason', %(reason)s::text,
        'resume_at', paused.resume_at
    )
) }}
from held
join paused on paused.id = held.id
returning true;
