-- The SQL for sessions.py: read connection limits, and end the transactions of frozen processes. The last statements
-- read the clock and change transaction settings, for several modules.


-- name: find_connection_limits
-- purpose: read the connection limits that apply to this role, and their usage
-- returns: for each limit: its kind (server, role or database), name, allowed connections, and connections in use other
--          than this one
-- index:   system catalog indexes
-- Superusers can use the reserved connections, and role and database limits don't apply to them.
with me as materialized (
    select oid, rolname, rolsuper, rolconnlimit
    from pg_roles
    where rolname = session_user
),
reserved as materialized (
    select
        case when me.rolsuper then 0 else current_setting('superuser_reserved_connections')::bigint end
        + case
            when me.rolsuper or exists (
                select from pg_roles as role
                where role.rolname = 'pg_use_reserved_connections' and pg_has_role(me.oid, role.oid, 'usage')
            ) then 0
            else coalesce(current_setting('reserved_connections', true), '0')::bigint
        end as connections
    from me
),
session as materialized (
    select usesysid, datname
    from pg_stat_activity
    where usesysid is not null and datid is not null and leader_pid is null and pid <> pg_backend_pid()
)
select
    'server' as kind,
    '' as name,
    current_setting('max_connections')::bigint - reserved.connections as allowed,
    (select count(*) from session) as used
from reserved
union all
select 'role', me.rolname::text, me.rolconnlimit::bigint, (select count(*) from session where usesysid = me.oid)
from me
where me.rolconnlimit >= 0 and not me.rolsuper
union all
select
    'database', pg_database.datname::text, pg_database.datconnlimit::bigint,
    (select count(*) from session where session.datname = pg_database.datname)
from pg_database, me
where pg_database.datname = current_database() and pg_database.datconnlimit >= 0 and not me.rolsuper;


-- name: limit_scheduler_transaction
-- purpose: name the scheduler's transaction for terminate_frozen_sessions, and set its idle timeout
-- params:  milliseconds bigint
-- returns: the two new values
select
    set_config('application_name', 'pgbroker scheduler', true),
    set_config('idle_in_transaction_session_timeout', (%(milliseconds)s::bigint)::text, true);


-- name: terminate_frozen_sessions
-- purpose: terminate pgbroker sessions that have been waiting for their client inside a transaction
-- params:  batch bigint, seconds float8, prefix text (of named statements on internal connections)
-- returns: application_name
-- Only sessions of a role whose privileges the current role has are visible and can be terminated.
-- The server itself ends those that are idle.
-- The name isn't enough, because PgBouncer passes a connection's name on to the next client that has none. That can't
-- happen to the scheduler's, which lasts for one transaction on a Django connection.
with frozen as materialized (
    select pid, application_name
    from pg_stat_activity
    where datname = current_database()
      and application_name ~ '^pgbroker (worker|listener|heartbeat|maintenance|scheduler|announcer)( |$)'
      and (starts_with(query, %(prefix)s::text) or query = 'commit' or application_name = 'pgbroker scheduler')
      and state = 'active'
      and wait_event_type = 'Client'
      and state_change < clock_timestamp() - %(seconds)s::float8 * interval '1 second'
      and pg_has_role(usesysid, 'usage')
    limit %(batch)s::bigint
)
select application_name from frozen where pg_terminate_backend(pid);


-- name: has_scheduler_session
-- purpose: check whether a process that runs the schedules is connected
-- returns: a boolean
select exists (
    select
    from pg_stat_activity
    where datname = current_database()
      and application_name ~ '^pgbroker (maintenance|scheduler)( |$)'
      and application_name <> 'pgbroker maintenance reaper'
);


-- name: read_clock
-- purpose: read the database's time
-- returns: now
select pgbroker.clock() as now;


-- name: set_default_lock_timeout
-- purpose: limit how long this transaction waits for a lock, unless it already has a limit
-- params:  milliseconds int
select set_config('lock_timeout', %(milliseconds)s::int::text, true)
where current_setting('lock_timeout') = '0';


-- name: use_login_role
-- purpose: undo assume_role for this transaction, because only the login role can see and terminate its own sessions
-- returns: the new value
select set_config('role', 'none', true);
