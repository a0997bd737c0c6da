-- The assignments that make a parked job pending.
state = {{ job.pending }}, parked_reason = null, parked_on = null
