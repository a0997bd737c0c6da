-- purpose: count the dead letters of one error group that match a filter, among a bounded number of rows
-- params:  most bigint (matches), rows bigint (scanned), fingerprint bigint, tried boolean, queue, job_type, tenant,
--          error_class, error text, created_after, created_before, finished_after, finished_before timestamptz (null:
--          any; error is a case-insensitive substring of the message)
-- returns: the number of matches, up to most + 1; whether the whole group was scanned
-- moves:
-- locks:   none
-- index:   archived_job_dead_fingerprint
{{ count_matching(
    pgbroker.archived_job where state = {{ job.dead }} and fingerprint = %(fingerprint)s::bigint,
    {{ archived_job_filter }}
) }}
