-- purpose: find the edges to update after jobs finish or are redriven, ordered by dependent job
-- params:  notices bigint[] (dependency updates), and by the same position: parents bigint[], told_to bigint[] (the
--          last dependent that was updated), opens boolean[] (include waiting edges), fails boolean[] (include failed
--          edges); batch bigint
-- returns: notice, id, child, callback, on_failure, satisfied, has_failed, is_late, reason
-- moves:
-- locks:
-- index:   job_dependency_parent
-- The array and the two sort columns select the index. The planner would otherwise use another one if the table seems
-- empty.
-- An edge that is both failed and satisfied was met after its job was cancelled, so that job is restored.
select notice.id, edge.*
from unnest(
    %(notices)s::bigint[], %(parents)s::bigint[], %(told_to)s::bigint[], %(opens)s::boolean[], %(fails)s::boolean[]
) as notice (id, parent, told_to, takes_open, takes_failed)
cross join lateral (
    select
        id, job_id, callback, on_failure, satisfied, failed_at is not null,
        coalesce(deadline_at <= pgbroker.clock(), false), reason
    from pgbroker.job_dependency
    where depends_on_job_id is not null
      and depends_on_job_id = any (array[notice.parent])
      and job_id > notice.told_to
      and case
          when failed_at is null then notice.takes_open and not satisfied
          else notice.takes_failed and (not satisfied or on_failure = {{ on_failure.cancel }})
      end
    order by depends_on_job_id, job_id
    limit %(batch)s::bigint
) as edge
limit %(batch)s::bigint
