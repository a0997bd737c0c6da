-- purpose: store which of the declared queues are fair
-- params:  queues text[] (all declared ones), fair text[]
-- returns: the id of each queue that has become fair
-- moves:
-- locks:   the rows of the queues that change
-- index:   queue_name_key
with changed as (
    update pgbroker.queue
    set is_fair = not is_fair
    where name = any (%(queues)s::text[]) and is_fair <> (name = any (%(fair)s::text[]))
    returning id, is_fair
)
select id from changed where is_fair
