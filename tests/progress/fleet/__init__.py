"""A project with default settings, for real workers of both kinds. It also runs on earlier releases."""
