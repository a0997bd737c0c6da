-- How many worker crashes the job was running in since it last ran to its end (decision 10).
alter table pgbroker.job add column suspicion smallint not null default 0;

-- When some of the jobs that were lost together with this worker were last reclaimed. Their leases expire at different times.
alter table pgbroker.worker add column reclaimed_at timestamptz;

-- Every scheduler tries these once, because its version of the code may be able to enqueue them.
create index schedule_failing on pgbroker.schedule (id) where failures > 0;
