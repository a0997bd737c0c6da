"""Send the failures, traces and cron check-ins of jobs to Sentry. Settings modules can import this package."""

try:
    from django_pgbroker.contrib.sentry.integration import PgBrokerIntegration
except ModuleNotFoundError as error:
    if error.name != "sentry_sdk":
        raise
    raise ImportError("This integration requires sentry-sdk. Run `pip install 'django-pgbroker[sentry]'`.") from error

__all__ = ["PgBrokerIntegration"]
