"""A database backend that looks up its address at each login."""
