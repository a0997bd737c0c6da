-- purpose: delete old rows from the archive's default partition, which is never dropped
-- params:  days bigint, batch bigint
-- returns: nothing; the row count is the number deleted
-- moves:
-- locks:   rows of archived_job_finished_default, skipping locked rows
-- index:   the catalogue's own; a default partition is read whole, and is meant to be empty
delete from pgbroker.archived_job_finished_default
where ctid = any (array(
    select ctid
    from pgbroker.archived_job_finished_default
    where finished_at < (select pgbroker.clock() - %(days)s::bigint * interval '24 hours')
      and {{ has_no_legal_hold }}
    limit %(batch)s::bigint
    for update skip locked
))
