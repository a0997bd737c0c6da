-- purpose: count the live jobs that match a filter, among a bounded number of rows
-- params:  most bigint (matches), rows bigint (scanned), states smallint[], tried boolean, queue, job_type, tenant
--          text, created_after, created_before timestamptz (null: any)
-- returns: the number of matches, up to most + 1; whether all rows were scanned
-- moves:
-- locks:   none
-- index:
{{ count_matching(
    pgbroker.job,
    state = any (%(states)s::smallint[]) and {{ job_filter }}
) }}
