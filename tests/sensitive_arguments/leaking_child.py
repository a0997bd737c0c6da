"""Child processes import a handler's module to register it."""

from django_pgbroker import job
from tests.sensitive_arguments.leaks import leak


@job("leaks.in_child", sensitive=["card"], executor="process")
def leak_in_child(ctx, card: dict):
    leak(ctx, card)
