-- purpose: list the connected standbys and their replay lag. Backups and WAL archivers replay nothing and are left out.
-- params:
-- returns: the fields of StandbyLag
-- moves:
-- locks:   none
-- index:
select
    application_name,
    max(case when behind = 0 then 0 else extract(epoch from replay_lag) end)::float8,
    max(behind)::bigint
from pg_stat_replication
cross join lateral (
    select case when replay_lsn is not null then greatest(pg_wal_lsn_diff({{ wal_position }}, replay_lsn), 0) end as behind
) as distance
where state is null or replay_lsn is not null
group by application_name
order by application_name
