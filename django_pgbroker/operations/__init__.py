"""The service layer: the actions and queries that application code, the admin and the commands call."""
