-- The claim_order of an internal background job. No priority or ageing gives another job an earlier one.
timestamptz '1980-01-01 00:00:00+00'
