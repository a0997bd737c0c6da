-- purpose: terminate pgbroker sessions that have been waiting for their client inside a transaction
-- params:  batch bigint, seconds float8
-- returns: application_name
-- moves:
-- locks:   none
-- index:
-- Only sessions of a role whose privileges the current role has are visible and can be terminated.
with frozen as materialized (
    select pid, application_name
    from pg_stat_activity
    where datname = current_database()
      and application_name ~ '^pgbroker (worker|heartbeat|maintenance|scheduler|announcer)( |$)'
      and xact_start is not null
      and wait_event_type = 'Client'
      and state_change < clock_timestamp() - %(seconds)s::float8 * interval '1 second'
      and pg_has_role(usesysid, 'usage')
    limit %(batch)s::bigint
)
select application_name from frozen where pg_terminate_backend(pid)
