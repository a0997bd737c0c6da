from tests.tenancy.roles import applied_roles, roles  # noqa: F401
