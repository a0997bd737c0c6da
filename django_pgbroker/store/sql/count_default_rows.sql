-- purpose: count the rows in the default partitions, and those older than a limit
-- params:  days bigint (null: no row is old), bound bigint (rows scanned in each)
-- returns: parent, rows, old rows; both counts stop at the bound
-- moves:
-- locks:   none
-- index:   the catalogue's own; default partitions are meant to be empty
select
    parents.parent,
    count(stranded.finished_at) as rows,
    count(*) filter (
        where stranded.finished_at < (select pgbroker.clock()) - %(days)s::bigint * interval '24 hours'
    ) as old
from (values ('archived_job_finished'), ('execution')) as parents (parent)
left join (
    (select 'execution' as parent, finished_at from pgbroker.execution_default limit %(bound)s::bigint)
    union all
    (
        select 'archived_job_finished', finished_at
        from pgbroker.archived_job_finished_default
        limit %(bound)s::bigint
    )
) as stranded using (parent)
group by parents.parent
order by parents.parent
