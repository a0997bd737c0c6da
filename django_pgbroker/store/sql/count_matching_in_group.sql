-- purpose: count the dead letters of one group of errors that match a filter, among a bounded number of rows
-- params:  most bigint (matches), rows bigint (looked at), fingerprint bigint, tried boolean, queue,
--          job_type, tenant, error_class, error text, created_after, created_before, finished_after, finished_before timestamptz
--          (null: any; error is contained in the message, in whatever case)
-- returns: how many match, at most one more than most; whether the whole group was looked at
-- moves:
-- locks:   none
-- index:   archived_job_dead_fingerprint
{{ count_matching(
    pgbroker.archived_job where state = {{ job.dead }} and fingerprint = %(fingerprint)s::bigint,
    {{ archived_job_filter }}
) }}
