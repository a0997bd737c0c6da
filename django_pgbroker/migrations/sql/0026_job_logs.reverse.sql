alter table pgbroker.worker drop column stack_tokens, drop column full_executors;
drop table pgbroker.job_log;
