"""Template tags. Load them with ``{% load pgbroker %}``."""
