-- What JSON lacks to restore a value: its types and the order of its dicts. Earlier releases read only the value.
alter table pgbroker.job_step add column result_types jsonb;
alter table pgbroker.signal add column payload_types jsonb;
