-- Undo 0006_failures.sql.

drop index pgbroker.archived_job_dead_fingerprint;

drop table pgbroker.error_delta;
drop table pgbroker.error_group_member;
drop table pgbroker.error_group;
drop table pgbroker.breaker_change;
drop table pgbroker.breaker;

drop index pgbroker.job_type_quarantined;
alter table pgbroker.job_type
    drop column deaths_since,
    drop column death_count,
    drop column quarantine_reason,
    drop column quarantined_by,
    drop column quarantined_at;

alter table pgbroker.job
    drop column snoozes;
