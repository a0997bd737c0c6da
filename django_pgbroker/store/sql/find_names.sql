-- purpose: find the names that the caller's transaction cannot see
-- params:  queues, job_types, tenants text[]
-- returns: the missing queues, job_types, tenants text[]; one row
-- moves:
-- locks:   none
-- index:   queue_name_key
select
    array(select given from unnest(%(queues)s::text[]) as given
          where not exists (select from pgbroker.queue where name = given offset 0)),
    array(select given from unnest(%(job_types)s::text[]) as given
          where not exists (select from pgbroker.job_type where name = given offset 0)),
    array(select given from unnest(%(tenants)s::text[]) as given
          where not exists (select from pgbroker.tenant where name = given offset 0));
