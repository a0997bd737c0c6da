-- purpose: check whether the current transaction could ever see a job finish
-- params:  id bigint
-- returns: whether this transaction wrote the job's row, the isolation level
-- moves:
-- locks:   none
-- index:   job_pkey
-- A visible row whose writer is in progress is our own. Its xmin has 32 bits, and after a savepoint it is a little ahead
-- of the transaction's ID.
select
    exists (
        select
        from pgbroker.job
        cross join lateral (select pg_current_xact_id_if_assigned()::text::bigint as own) as current
        cross join lateral (select (job.xmin::text::bigint - own) & 4294967295 as ahead) as writer
        where id = %(id)s::bigint
          and case when ahead < 10000000 then pg_xact_status((own + ahead)::text::xid8) = 'in progress' end
    ),
    current_setting('transaction_isolation')
