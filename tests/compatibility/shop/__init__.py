"""A Django project that runs in subprocesses, on either the released package or the working tree."""
