-- purpose: find sealed groups whose counters say that they could be decided, and that nobody decides
-- params:  after bigint (look behind this id), batch bigint (groups that are read)
-- returns: id, is_stalled
-- moves:
-- locks:
-- index:   run_group_pkey
-- One that has deltas is decided by whoever folds them.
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
