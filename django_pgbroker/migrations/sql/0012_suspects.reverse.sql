drop index pgbroker.schedule_failing;
alter table pgbroker.worker drop column reclaimed_at;
alter table pgbroker.job drop column suspicion;
