"""The dashboard, which replaces the index page of the app."""
