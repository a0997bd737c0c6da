-- purpose: name the scheduler's transaction for end_frozen_sessions, and have the server end it if its client is idle
-- params:  milliseconds bigint
-- returns: the two new values
-- moves:
-- locks:   none
-- index:
select
    set_config('application_name', 'pgbroker scheduler', true),
    set_config('idle_in_transaction_session_timeout', (%(milliseconds)s::bigint)::text, true)
