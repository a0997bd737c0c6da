"""A job queue for Django that stores its jobs in PostgreSQL.

``__init__.pyi`` lists the public names. You can import them before Django's app registry is ready.
"""

import lazy_loader

from django_pgbroker import conf  # noqa: F401 - it gives schedules their default time zone.

__getattr__, __dir__, __all__ = lazy_loader.attach_stub(__name__, __file__)
