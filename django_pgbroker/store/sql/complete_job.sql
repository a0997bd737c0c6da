-- purpose: complete a job inside the transaction of its handler, as the last statement before the commit
-- params:  id bigint, token bigint, run_microseconds bigint, result text (JSON, or null), reason text (or null),
--          marker text (of the transaction that the handler started in), idle_milliseconds bigint
-- returns: one row, or none in another transaction, where it changes nothing; raises SQLSTATE PB001 if the claim has
--          ended, or PB002 if a cancellation was requested
-- moves:   running -> completed
-- locks:   the job's row, waited for
-- index:   job_pkey
-- The timeout frees the job's row if the process freezes before its commit.
-- The token identifies the job, so policies need not check each row. Deferred triggers see only pgbroker.tenant again.
select set_config('pgbroker.tenants', '*', true), pgbroker.complete_job(
    %(id)s::bigint, %(token)s::bigint, %(run_microseconds)s::bigint, %(result)s::text::jsonb, %(reason)s::text
), set_config('pgbroker.tenants', '', true), set_config('pgbroker.atomic_job', '', false),
    set_config('idle_in_transaction_session_timeout', (%(idle_milliseconds)s::bigint)::text, true)
where current_setting('pgbroker.atomic_job', true) = %(marker)s::text
