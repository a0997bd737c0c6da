-- purpose: remove the sample and the operators' text from error groups. The next failure provides a new sample.
-- params:  ids bigint[] (fingerprints)
-- returns: nothing
-- moves:
-- locks:   the groups
-- index:   error_group_pkey
update pgbroker.error_group
set message = null, traceback = null, sampled_at = null, note = null, noted_at = null, noted_by = null,
    mute_reason = null, quarantine_reason = null
where fingerprint = any (%(ids)s::bigint[]) and num_nonnulls(message, traceback, note, mute_reason, quarantine_reason) > 0
