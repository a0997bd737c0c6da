"""The files in ``sql/`` define the schema, and docs/reference/schema.sql shows the result. The models are unmanaged."""
