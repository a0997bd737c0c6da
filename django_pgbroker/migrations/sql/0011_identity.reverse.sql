-- Wait for the claims in progress, which use the table and the sequence.
lock table pgbroker.job;

drop trigger extend_plain_keys on pgbroker.worker;
drop function pgbroker.extend_plain_keys;
drop table pgbroker.installation;
alter table pgbroker.worker drop column registration;

-- The latest token may be up to one increment above the sequence.
select nextval('pgbroker.lease_token_seq');
alter sequence pgbroker.lease_token_seq increment by 1;
