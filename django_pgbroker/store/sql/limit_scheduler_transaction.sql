-- purpose: name the scheduler's transaction for terminate_frozen_sessions, and set its idle timeout
-- params:  milliseconds bigint
-- returns: the two new values
-- moves:
-- locks:   none
-- index:
select
    set_config('application_name', 'pgbroker scheduler', true),
    set_config('idle_in_transaction_session_timeout', (%(milliseconds)s::bigint)::text, true)
