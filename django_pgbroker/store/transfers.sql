-- The SQL for transfers.py: move large arguments and results in pieces.


-- name: open_arguments
-- purpose: open a cursor on the arguments of the first of some claimed jobs, up to the job that takes their size to a
--          limit
-- params:  ids bigint[] (in order), bytes bigint, row_bytes bigint
-- index:   job_payload_pkey
-- The recursion stops at the limit. A window function would decompress the arguments of all the jobs.
-- They are split as bytes, because finding a character takes a scan from the start.
declare pgbroker_arguments no scroll cursor for
with recursive taken (position, bytes) as (
    select 0, 0::bigint
    union all
    select
        position + 1,
        bytes + coalesce(
            (select {{ value_size(arguments) }} from pgbroker.job_payload where job_id = (%(ids)s::bigint[])[position + 1]), 0
        )
    from taken
    where position < cardinality(%(ids)s::bigint[]) and bytes < %(bytes)s::bigint
)
select payload.id, substr(payload.encoded, start::int, (%(row_bytes)s::bigint)::int)
from (
    select
        (%(ids)s::bigint[])[position] as id,
        convert_to(
            coalesce((select arguments::text from pgbroker.job_payload where job_id = (%(ids)s::bigint[])[position]), ''),
            'UTF8'
        ) as encoded
    from taken
    where position > 0
    offset 0
) as payload
cross join generate_series(1, greatest(length(payload.encoded), 1), %(row_bytes)s::bigint) as start;


-- name: fetch_arguments
-- purpose: read the next piece of the cursor of open_arguments
-- returns: a job's ID and the next part of its arguments as UTF-8, which is empty if its payload is gone
fetch 32 pgbroker_arguments;


-- name: close_arguments
-- purpose: close the cursor of open_arguments, which a test's transaction would keep
close pgbroker_arguments;


-- name: upload_results
-- purpose: pass one piece of an array of results, reasons and errors to acknowledge_jobs
-- params:  number bigint (from 1), piece text
-- returns: one row
select set_config('pgbroker.results_' || %(number)s::bigint, %(piece)s::text, true) is not null;


-- name: restart_transaction_timeout
-- purpose: start transaction_timeout again
-- returns: two rows, or none before PostgreSQL 17, which lacks the setting
-- Only zero stops the timer of a transaction that has begun.
select set_config('transaction_timeout', value, true)
from unnest(array['0', current_setting('transaction_timeout', true)]) as value
where current_setting('transaction_timeout', true) is not null;
