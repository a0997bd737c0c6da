alter table pgbroker.run_group drop column cancelled_at;

-- Nothing would start these deadlines later.
update pgbroker.job_dependency
set deadline_at = pgbroker.clock() + make_interval(secs => deadline_seconds)
where deadline_seconds is not null and deadline_at is null and not satisfied;
alter table pgbroker.job_dependency drop column deadline_seconds;
