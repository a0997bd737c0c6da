-- Whether try_claim_permit succeeded in this transaction, or the claim needs no permit.
(not %(needs_permit)s::boolean or ({{ passed('pgbroker.claim_permit', boolean[]) }})[1])
