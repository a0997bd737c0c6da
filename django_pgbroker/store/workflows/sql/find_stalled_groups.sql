-- purpose: find sealed groups that haven't finished although all their members have
-- params:  after bigint (the ID to start after), batch bigint (groups that are read)
-- returns: id, is_stalled
-- moves:
-- locks:
-- index:   run_group_pkey
-- A group that has deltas isn't stalled, because aggregating them updates its state.
select
    id,
    sealed_at is not null
    and ended_at is null
    and member_count = completed_count + failed_count + cancelled_count + expired_count
    and not exists (
        select
        from pgbroker.run_group_delta
        where run_group_id = run_group.id
        offset 0
    )
from pgbroker.run_group
where id > %(after)s::bigint
order by id
limit %(batch)s::bigint
