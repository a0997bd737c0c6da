-- Whether a job is live or archived.
-- $1: its ID
(
    exists (select from pgbroker.job where job.id = $1 offset 0)
    or exists (select from pgbroker.archived_job where archived_job.id = $1 offset 0)
)
