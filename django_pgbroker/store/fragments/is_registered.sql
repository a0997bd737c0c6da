-- Whether the row worker_id belongs to the caller. If it does, the IDs that the caller read before it registered are valid.
(
    %(registration)s::text is null
    or exists (select from pgbroker.worker where id = %(worker_id)s::bigint and registration = %(registration)s::text::uuid)
)
