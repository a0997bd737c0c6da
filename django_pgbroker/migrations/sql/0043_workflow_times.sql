-- The length of a relative deadline. Until it starts, deadline_at is null.
alter table pgbroker.job_dependency add column deadline_seconds double precision;
create index job_dependency_unstarted on pgbroker.job_dependency (id)
    where deadline_seconds is not null and deadline_at is null and not satisfied and reason is null;

-- When the group was cancelled, until it is redriven. Its state stays open or failed, which decides for its dependents.
alter table pgbroker.run_group add column cancelled_at timestamptz;
