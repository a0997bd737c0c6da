-- purpose: read the number of connections and their limits
-- params:
-- returns: connections to all databases, to this one, and from pgbroker; max_connections, reserved connections, this
--          database's limit (or null)
-- moves:
-- locks:   none
-- index:   the catalogue's own
select
    (select sum(numbackends) from pg_stat_database)::bigint as used,
    (select numbackends from pg_stat_database where datname = current_database())::bigint as used_here,
    (
        select count(*)
        from pg_stat_activity
        where datname = current_database() and application_name like 'pgbroker %%'
    ) as of_broker,
    current_setting('max_connections')::bigint as allowed,
    current_setting('superuser_reserved_connections')::bigint
        + coalesce(current_setting('reserved_connections', true), '0')::bigint as reserved,
    (
        select nullif(datconnlimit, -1)::bigint
        from pg_database
        where datname = current_database()
    ) as allowed_here
