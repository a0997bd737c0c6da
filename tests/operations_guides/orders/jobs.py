"""Jobs that work with both the released package and the working tree."""

import time

from django.db import connection

from django_pgbroker import Constant, job


def record(table, order):
    with connection.cursor() as cursor:
        cursor.execute(f"insert into {table} values (%s)", [order])


@job("orders.email", retry=Constant(1), max_attempts=20)
def email(order):
    record("emails", order)


@job("orders.charge", retry=Constant(1), max_attempts=20, atomic=True)
def charge(order):
    record("charges", order)


@job("orders.pack")
def pack(order):
    time.sleep(0.2)


@job("orders.noop")
def noop(text=""):
    pass
