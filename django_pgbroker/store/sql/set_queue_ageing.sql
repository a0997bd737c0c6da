-- purpose: change a queue's ageing interval, and write an audit entry; existing jobs keep their order until
--          reorder_jobs runs
-- params:  queue, actor, source text; reason text (or null); ageing_seconds int
-- returns: true; no row if the value is unchanged or the queue doesn't exist
-- moves:
-- locks:   the queue's row
-- index:   queue_name_key
with held as materialized (
    select id, name, ageing_seconds
    from pgbroker.queue
    where name = %(queue)s and ageing_seconds <> %(ageing_seconds)s::int
    for no key update
), changed as (
    update pgbroker.queue
    set ageing_seconds = %(ageing_seconds)s::int
    where id = (select id from held)
)
{{ audit_action(
    'queue.set', jsonb_build_object('queue', name),
    jsonb_build_object('ageing_seconds', ageing_seconds), jsonb_build_object('ageing_seconds', %(ageing_seconds)s::int)
) }}
from held
returning true;
