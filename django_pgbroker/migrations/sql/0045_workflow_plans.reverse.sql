drop function pgbroker.insert_workflow_v1;
alter table pgbroker.job_dependency drop column addition;
