drop table pgbroker.job_tag;
