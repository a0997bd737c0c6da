alter table pgbroker.signal drop column payload_types;
alter table pgbroker.job_step drop column result_types;
