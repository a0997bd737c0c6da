-- The SQL for partitions.py: create the time-based partitions of the archive and the executions.


-- name: list_partitions
-- purpose: list the time-based partitions of the archive and the executions
-- returns: parent, name, lower and upper bound (null: open, or out of Python's range), whether it is the default
--          partition
-- index:   system catalog indexes
select
    parent.relname::text as parent,
    child.relname::text as name,
    case when bounds.lower between holdable.first and holdable.last then bounds.lower end as lower,
    case when bounds.upper between holdable.first and holdable.last then bounds.upper end as upper,
    bound.expression = 'DEFAULT' as is_default
from pg_inherits as link
join pg_class as child on child.oid = link.inhrelid
join pg_class as parent on parent.oid = link.inhparent
cross join lateral (select pg_get_expr(child.relpartbound, child.oid) as expression) as bound
cross join lateral (
    select
        substring(bound.expression from 'FROM \(''([^'']*)''\)')::timestamptz as lower,
        substring(bound.expression from 'TO \(''([^'']*)''\)')::timestamptz as upper
) as bounds
cross join (values (timestamptz '0002-01-01', timestamptz '9999-01-01')) as holdable (first, last)
where parent.relnamespace = 'pgbroker'::regnamespace
    and parent.relname in ('archived_job_finished', 'execution')
order by parent.relname, bounds.lower nulls first, child.relname;


-- name: find_partition_gaps
-- purpose: list the time ranges that lack a partition: from the current period to days_ahead, and the latest past
--          periods that have rows in a default partition
-- params:  period text (day, week or month), days_ahead int, move_limit bigint (rows in a default partition)
-- returns: parent, name for the new partition, lower and upper bound as text
-- index:   system catalog indexes; default partitions are read whole, and are meant to be empty
with horizon as (
    select
        pgbroker.clock() at time zone 'UTC' as now_at,
        date_trunc(%(period)s::text, pgbroker.clock() at time zone 'UTC') as current_at,
        ('1 ' || %(period)s::text)::interval as step
),
stranded as (
    -- The limits keep a default partition that holds the whole history from blocking the creation of future partitions.
    (
        select 'execution' as parent, finished_at at time zone 'UTC' as finished_at
        from pgbroker.execution_default
        limit 1000000
    )
    union all
    (
        select 'archived_job_finished', finished_at at time zone 'UTC'
        from pgbroker.archived_job_finished_default
        limit 1000000
    )
),
crowded as (
    select parent
    from stranded
    group by parent
    having count(*) >= 1000000
),
wanted as (
    select parents.parent, starts_at
    from horizon
    cross join (values ('archived_job_finished'), ('execution')) as parents (parent)
    cross join generate_series(current_at, now_at + make_interval(days => %(days_ahead)s::int), step) as starts_at
    union
    -- Take a few at a time and ignore distant dates, so that a wrong clock can't create many partitions.
    select parent, starts_at
    from (
        select parent, starts_at, row_number() over (partition by parent order by starts_at desc) as place
        from (
            select distinct parent, date_trunc(%(period)s::text, finished_at) as starts_at
            from stranded
            cross join horizon
            where finished_at < current_at and finished_at >= current_at - interval '1 year'
        ) as periods
    ) as latest
    where place <= 8
),
covered as (
    select
        parent.relname::text as parent,
        range_agg(tstzrange(
            substring(bound.expression from 'FROM \(''([^'']*)''\)')::timestamptz,
            substring(bound.expression from 'TO \(''([^'']*)''\)')::timestamptz
        )) as ranges
    from pg_inherits as link
    join pg_class as child on child.oid = link.inhrelid
    join pg_class as parent on parent.oid = link.inhparent
    cross join lateral (select pg_get_expr(child.relpartbound, child.oid) as expression) as bound
    where parent.relnamespace = 'pgbroker'::regnamespace
        and parent.relname in ('archived_job_finished', 'execution')
        and bound.expression <> 'DEFAULT'
    group by parent.relname
),
periods as (
    select
        parent,
        starts_at,
        tstzrange(starts_at at time zone 'UTC', (starts_at + step) at time zone 'UTC') as whole
    from wanted
    cross join horizon
)
select
    periods.parent,
    periods.parent || '_' || case
        when gap = whole and %(period)s::text = 'week' then to_char(starts_at, 'IYYY"w"IW')
        when gap = whole and %(period)s::text = 'month' then to_char(starts_at, 'YYYYMM')
        when gap = whole then to_char(starts_at, 'YYYYMMDD')
        else to_char(lower(gap) at time zone 'UTC', 'YYYYMMDD')
            || '_' || to_char(upper(gap) at time zone 'UTC', 'YYYYMMDD')
    end as name,
    lower(gap)::text as lower,
    upper(gap)::text as upper
from periods
left join covered using (parent)
cross join lateral unnest(tstzmultirange(whole) - coalesce(covered.ranges, tstzmultirange())) as gap
cross join lateral (
    select count(*) as amount
    from stranded
    where stranded.parent = periods.parent and gap @> (stranded.finished_at at time zone 'UTC')
) as rows_to_move
where rows_to_move.amount <= %(move_limit)s::bigint
    and (lower(gap) > pgbroker.clock() or periods.parent not in (select parent from crowded))
order by lower(gap), periods.parent;


-- name: create_partition
-- purpose: create and attach a history partition, and move its rows out of the default partition
-- params:  parent, name, lower, upper text
-- returns: the partition's name
-- locks:   the default partition; the parent against writers, if the period has begun
select pgbroker.create_partition(%(parent)s::text, %(name)s::text, %(lower)s::timestamptz, %(upper)s::timestamptz);


-- name: find_logins_without_partition_rights
-- purpose: list the logins of maintenance, if none of them may create and drop partitions. Without a maintenance
--          session, check the current role if it could run a worker
-- returns: login, the owner of the history
-- index:   system catalog indexes
with sessions as (
    select distinct usename as name
    from pg_stat_activity
    where datname = current_database() and starts_with(application_name, 'pgbroker maintenance')
),
logins as (
    -- Another session may have used assume_role, which needs only membership.
    select name, 'member' as mode from sessions where name <> session_user
    union
    select current_user, 'usage'
    where session_user in (table sessions)
        or (not exists (table sessions) and has_table_privilege('pgbroker.execution', 'insert'))
)
select distinct name::text, pg_get_userbyid(relowner)::text
from logins
join pg_class on oid = 'pgbroker.execution'::regclass
where not exists (select from logins where pg_has_role(name, relowner, mode))
    and exists (
        select from pg_proc
        where oid in (to_regproc('pgbroker.create_partition'), to_regproc('pgbroker.drop_partition')) and not prosecdef
    )
order by 1;
