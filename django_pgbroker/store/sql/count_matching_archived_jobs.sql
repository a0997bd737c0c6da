-- purpose: count the finished jobs that match a filter, among a bounded number of rows
-- params:  most bigint (matches), rows bigint (scanned), states smallint[], tried boolean, queue, job_type, tenant,
--          error_class, error text, created_after, created_before, finished_after, finished_before timestamptz (null:
--          any; error is a case-insensitive substring of the message)
-- returns: the number of matches, up to most + 1; whether all rows of these states were scanned
-- moves:
-- locks:   none
-- index:
{{ count_matching(
    pgbroker.archived_job where state = any (%(states)s::smallint[]),
    state = any (%(states)s::smallint[]) and {{ archived_job_filter }}
) }}
