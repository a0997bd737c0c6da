"""The values that make idempotency keys unique to one installation."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.moment import Moment


class Installation(models.Model):
    """The values that make idempotency keys unique to this installation.

    There is one row. Changing or deleting it changes the idempotency keys of stored jobs.
    """

    id = models.BigIntegerField(primary_key=True)
    key_salt = models.BigIntegerField()
    plain_keys_until = Moment()
    audit_min_days = models.IntegerField(null=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."installation"'

    def __str__(self) -> str:
        return "installation"
