-- The OutcomeCause of the job's last snooze. Workers before 0.4.0 don't set it.
alter table pgbroker.job add column snooze_cause smallint;

-- The worker commits started_at before each job of these types starts.
alter table pgbroker.worker add column at_most_once_type_ids bigint[];
