-- Pass jobs that are locked but need keys to lock_job_keys and admit_jobs, in settings that last for the transaction.
-- $1: their IDs in order, $2: how many may be claimed, $3: how many of those have a free slot, $4: left_behind.
-- The expression is true. It also leaves the statement's duration for read_poll_status.
(
    select set_config('pgbroker.limited_jobs', ($1)::text, true)
        || set_config('pgbroker.slots', array[$2, $3, $4]::text, true)
        || set_config('pgbroker.claim_seconds', array[date_part('epoch', clock_timestamp() - pgbroker.clock())]::text, true)
) is not null
