-- The SQL for names.py: find and create the rows of queues, job types and tenants.


-- name: find_names
-- purpose: find the names that the caller's transaction cannot see
-- params:  queues, job_types, tenants text[]
-- returns: the missing queues, job_types, tenants text[]; one row
-- index:   queue_name_key
select
    array(select given from unnest(%(queues)s::text[]) as given
          where not exists (select from pgbroker.queue where name = given offset 0)),
    array(select given from unnest(%(job_types)s::text[]) as given
          where not exists (select from pgbroker.job_type where name = given offset 0)),
    array(select given from unnest(%(tenants)s::text[]) as given
          where not exists (select from pgbroker.tenant where name = given offset 0));


-- name: add_names
-- purpose: create the queues, job types and tenants that do not exist yet
-- params:  queues text[], ageing int[] (by the same position), job_types text[], tenants text[] (each sorted by name)
-- locks:   the new rows, until commit
-- index:   queue_name_key
with new_queues as (
    insert into pgbroker.queue (name, ageing_seconds)
    select name, ageing_seconds
    from unnest(%(queues)s::text[], %(ageing)s::int[]) as given (name, ageing_seconds)
    where not exists (select from pgbroker.queue where queue.name = given.name)
    on conflict (name) do nothing
), new_job_types as (
    insert into pgbroker.job_type (name)
    select name
    from unnest(%(job_types)s::text[]) as given (name)
    where not exists (select from pgbroker.job_type where job_type.name = given.name)
    on conflict (name) do nothing
)
insert into pgbroker.tenant (name)
select name
from unnest(%(tenants)s::text[]) as given (name)
where not exists (select from pgbroker.tenant where tenant.name = given.name)
on conflict (name) do nothing;


-- name: add_names_with_ids
-- purpose: create tenants, queues or job types with the IDs of a fixture, and move the sequence past them
-- params:  kind text (the name of the model), ids bigint[], names text[] (by the same position)
-- returns: nothing of use
-- locks:   the new rows, until commit
-- index:   tenant_pkey, queue_pkey, job_type_pkey
with given as (
    select id, name from unnest(%(ids)s::bigint[], %(names)s::text[]) as given (id, name)
), added_tenants as (
    insert into pgbroker.tenant (id, name) overriding system value
    select id, name from given where %(kind)s::text = 'tenant'
    on conflict do nothing
    returning 'pgbroker.tenant' as table_name, id
), added_queues as (
    insert into pgbroker.queue (id, name) overriding system value
    select id, name from given where %(kind)s::text = 'queue'
    on conflict do nothing
    returning 'pgbroker.queue' as table_name, id
), added_job_types as (
    insert into pgbroker.job_type (id, name) overriding system value
    select id, name from given where %(kind)s::text = 'jobtype'
    on conflict do nothing
    returning 'pgbroker.job_type' as table_name, id
), highest as (
    select pg_get_serial_sequence(table_name, 'id') as sequence_name, max(id) as id
    from (table added_tenants union all table added_queues union all table added_job_types) as added
    group by table_name
)
select case when id > nextval(sequence_name) then setval(sequence_name, id) end from highest;


-- name: read_lock_timeout
-- purpose: read this transaction's lock timeout
-- returns: milliseconds; 0 if there is no timeout
select setting::int
from pg_settings
where name = 'lock_timeout';


-- name: find_queue_names
-- purpose: list the names of all queues
-- returns: name
select name
from pgbroker.queue
order by name;


-- name: find_queue_ids
-- purpose: look up queue IDs by name
-- params:  names text[]
-- returns: name, id
-- index:   queue_name_key
select name, id from pgbroker.queue where name = any (%(names)s::text[]);


-- name: find_other_queues
-- purpose: find the queues that a worker with --queues '*' doesn't serve yet
-- params:  ids bigint[] (the queues that it serves)
-- returns: name, id
-- index:   queue_pkey
select name, id from pgbroker.queue where id <> all (%(ids)s::bigint[]) order by id;


-- name: find_job_type_ids
-- purpose: look up job type IDs by name
-- params:  names text[]
-- returns: name, id
-- index:   job_type_name_key
select name, id from pgbroker.job_type where name = any (%(names)s::text[]);


-- name: set_celery_name
-- purpose: store Celery's name for the default queue, unless it has one
-- params:  queue text, name text
-- returns: the queue's ID, if it was changed
-- locks:   the queue's row, only the first time
-- index:   queue_name_key
update pgbroker.queue set celery_name = %(name)s::text where name = %(queue)s::text and celery_name is null returning id;


-- name: find_celery_name
-- purpose: read Celery's name for the default queue
-- params:  queue text
-- returns: the name; no row if none is stored
-- index:   queue_name_key
select celery_name from pgbroker.queue where name = %(queue)s::text and celery_name is not null;
