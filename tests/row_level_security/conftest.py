from tests.row_level_security.roles import applied_roles, roles  # noqa: F401
