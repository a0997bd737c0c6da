-- The SQL for celery_messages.py: Celery's control commands, their replies, and events. Both tables stay small.


-- name: add_celery_subscriptions
-- purpose: store or renew the subscriptions of one process, and delete what other processes have left behind
-- params:  subscriber text, seconds float8, queues text[], and by the same position: exchanges text[], patterns text[]
-- locks:   the process's own subscriptions; expired rows, skipping locked rows
-- index:   celery_subscription_pkey, celery_message_pkey
with pruned_subscriptions as (
    delete from pgbroker.celery_subscription
    where ctid = any (array(
        select ctid from pgbroker.celery_subscription
        where expires_at < pgbroker.clock() and subscriber <> %(subscriber)s::text
        for update skip locked
    ))
),
pruned_messages as (
    delete from pgbroker.celery_message
    where ctid = any (array(select ctid from pgbroker.celery_message where expires_at < pgbroker.clock() for update skip locked))
)
insert into pgbroker.celery_subscription (subscriber, queue, exchange, pattern, expires_at)
select %(subscriber)s::text, queue, exchange, pattern, pgbroker.clock() + %(seconds)s::float8 * interval '1 second'
from unnest(%(queues)s::text[], %(exchanges)s::text[], %(patterns)s::text[]) as given (queue, exchange, pattern)
on conflict (subscriber, queue) do update set pattern = excluded.pattern, expires_at = excluded.expires_at;


-- name: remove_celery_subscription
-- purpose: end a subscription, and delete its unread messages
-- params:  subscriber text, queue text
-- locks:   the process's own rows
-- index:   celery_subscription_pkey, celery_message_pkey
with unread as (
    delete from pgbroker.celery_message where subscriber = %(subscriber)s::text and queue = %(queue)s::text
)
delete from pgbroker.celery_subscription where subscriber = %(subscriber)s::text and queue = %(queue)s::text;


-- name: send_celery_messages
-- purpose: store a copy of each message for each matching subscription, and notify the subscribers
-- params:  seconds float8, exchanges text[], and by the same position: routing_keys text[], bodies text[]
-- returns: a row for each subscriber
-- index:   celery_subscription_pkey
-- Without a matching subscription, this writes nothing and takes no transaction ID.
with sent as (
    insert into pgbroker.celery_message (subscriber, queue, body, expires_at)
    select subscriber, queue, body, pgbroker.clock() + %(seconds)s::float8 * interval '1 second'
    from unnest(%(exchanges)s::text[], %(routing_keys)s::text[], %(bodies)s::text[])
        with ordinality as given (exchange, routing_key, body, position)
    join pgbroker.celery_subscription as subscription
        on subscription.exchange = given.exchange and routing_key ~ pattern and expires_at > pgbroker.clock()
    order by position
    returning subscriber
)
select pg_notify(subscriber, '') from sent group by subscriber;


-- name: take_celery_messages
-- purpose: read and delete the messages for one process
-- params:  subscriber text
-- returns: queue, body, in the order of sending
-- locks:   the process's own messages
-- index:   celery_message_pkey
with taken as (
    delete from pgbroker.celery_message where subscriber = %(subscriber)s::text returning id, queue, body, expires_at
)
select queue, body from taken where expires_at > pgbroker.clock() order by id;


-- name: find_control_privileges
-- purpose: check the privileges without an error, which would end the caller's transaction
-- returns: whether the role may list workers, and whether it may send them messages
-- index:   system catalog
select has_table_privilege('pgbroker.worker', 'select'), has_table_privilege('pgbroker.celery_message', 'insert');


-- name: may_have_celery_monitors
-- purpose: check for a subscription to events, on a connection whose policies may hide it
-- returns: one boolean
select row_security_active('pgbroker.celery_subscription')
    or exists (select from pgbroker.celery_subscription where right(exchange, 7) <> '.pidbox');
