-- The ID of the first unfinished job of the sequence $1. A blocked callback doesn't count: it is older than its group's members.
-- With "=", the planner could walk the primary key instead.
(
    select member.id
    from pgbroker.job as member
    where member.sequence_id between $1 and $1
      and (member.unmet = 0 or (select count(callback) from pgbroker.job_dependency where job_id = member.id) = 0)
    order by member.sequence_id, member.id
    limit 1
)
