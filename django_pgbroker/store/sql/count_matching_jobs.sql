-- purpose: count the live jobs that match a filter, among a bounded number of rows
-- params:  most bigint (matches), rows bigint (looked at), states smallint[], tried boolean, queue, job_type,
--          tenant text, created_after, created_before timestamptz (null: any)
-- returns: how many match, at most one more than most; whether all rows were looked at
-- moves:
-- locks:   none
-- index:
{{ count_matching(
    pgbroker.job,
    state = any (%(states)s::smallint[]) and {{ job_filter }}
) }}
