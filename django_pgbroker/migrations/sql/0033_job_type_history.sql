-- For listing the finished jobs and dead letters of one type. migrate first indexes each large partition concurrently,
-- and this statement adopts those indexes. On its own, it blocks acknowledgements while it reads the whole archive.
-- Every row satisfies the predicate. It keeps the planner from using this index for lookups by ID alone.
create index archived_job_type on pgbroker.archived_job (job_type_id, id) where job_type_id > 0;
