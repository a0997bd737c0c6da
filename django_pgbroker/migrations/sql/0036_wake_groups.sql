-- A checksum for each queue and set of job types whose notifications the worker answers in turn with others.
alter table pgbroker.worker add column wake_groups bigint[];
