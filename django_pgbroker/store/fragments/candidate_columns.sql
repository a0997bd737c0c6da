-- The columns of a locked job that lease_candidates reads.
id, claim_order, lapses, suspicion, {{ is_limited }} as is_limited
