-- A checksum of the job types and settings that the worker's maintenance tasks use.
alter table pgbroker.worker add column maintenance_group bigint;
alter table pgbroker.worker add column maintains_until timestamptz;
