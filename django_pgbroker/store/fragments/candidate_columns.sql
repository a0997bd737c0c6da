-- The columns of a locked job that lease_candidates reads.
id, ctid as row_version, claim_order, lapses, suspicion, {{ is_limited }} as is_limited
