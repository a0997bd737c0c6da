-- Whether a finished job gets its archive and execution rows. See omit_history.
id not in (select unnest({{ passed('pgbroker.without_history', bigint[]) }}))
