"""A small Django project that uses django_pgbroker, for the demo, the development server and the tests."""
