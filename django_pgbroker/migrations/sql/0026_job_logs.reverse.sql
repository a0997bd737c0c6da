alter table pgbroker.worker drop column stack_tokens;
drop table pgbroker.job_log;
