from asgiref.sync import sync_to_async
from django.contrib.auth.models import User
from django.db import connection
from django_tenants.utils import schema_context

from django_pgbroker import job


def read_users(schema=None, fails=False):
    if schema:
        connection.set_schema(schema)
    names = list(User.objects.values_list("username", flat=True))
    if fails:
        raise ValueError(names)
    return names


@job("thread")
def in_thread(**options):
    return read_users(**options)


@job("atomic", atomic=True)
def in_transaction(**options):
    return read_users(**options)


@job("process", executor="process")
def in_process(**options):
    return read_users(**options)


@job("async")
async def in_loop(**options):
    return await sync_to_async(read_users)(**options)


def tenant_schema(call_next):
    """The middleware in docs/advanced/tenants.md."""

    def run(ctx):
        with schema_context("public" if ctx.tenant == "default" else ctx.tenant):
            return call_next(ctx)

    return run
