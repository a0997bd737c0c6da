-- Insert the payloads of new jobs. Follow it with a FROM clause that supplies these columns by name. $1: the job's ID
insert into pgbroker.job_payload (job_id, {{ kept_payload_columns }})
select $1, {{ kept_payload_columns }}
