-- The arguments that limits read from a payload row. For an older version, a worker stores the upcast values in a header.
(arguments || coalesce(headers -> 'pgbroker.upcast' -> version::text, '{}'))
