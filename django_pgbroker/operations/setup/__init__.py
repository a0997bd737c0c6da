"""Prepare and check a database for a deploy: installation, migrations, roles and stored jobs."""
