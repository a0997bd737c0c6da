-- Lower bounds that let a key skip the dead index entries of its jobs. See "Long transactions" in docs/design.md.

-- The transaction that added the job to its sequence. The default is set separately, so the table isn't rewritten.
alter table pgbroker.job add column transaction_id bigint;
alter table pgbroker.job alter column transaction_id set default pg_current_xact_id()::text::bigint;
create index job_sequence_commit on pgbroker.job (sequence_id, transaction_id, id)
    where sequence_id is not null and transaction_id is not null;

-- The bounds hold only while bounds_at equals used_at, because workers of earlier releases don't update them.
alter table pgbroker.limit_key
    add column bounds_at timestamptz,
    -- No job that is parked on the key has a lower claim_order.
    add column parked_from timestamptz not null default 'infinity',
    -- A job of the sequence can have a lower ID than first_job_id only if its transaction is one of
    -- open_transaction_ids, or at least next_transaction_id.
    add column first_job_id bigint,
    add column open_transaction_ids bigint[],
    add column next_transaction_id bigint;

-- An update that doesn't fit in its page makes the primary key check every older version of the row.
alter table pgbroker.limit_key set (fillfactor = 10);
