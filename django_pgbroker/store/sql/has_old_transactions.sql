-- purpose: check whether a pgbroker session has been in a transaction long enough to be frozen
-- params:  seconds float8
-- returns: a boolean
-- moves:
-- locks:   none
-- index:
select exists (
    select
    from pg_stat_activity
    where datname = current_database()
      and pid <> pg_backend_pid()
      and starts_with(application_name, 'pgbroker ')
      and xact_start < clock_timestamp() - %(seconds)s::float8 * interval '1 second'
)
