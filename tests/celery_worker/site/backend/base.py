"""A backend that names the running task's customer when it logs in."""

import threading

from django.db.backends.postgresql import base


class Customer(threading.local):
    name = None


customer = Customer()


class DatabaseWrapper(base.DatabaseWrapper):
    def get_new_connection(self, conn_params):
        options = {"options": f"-c shop.customer={customer.name}"} if customer.name else {}
        return super().get_new_connection(conn_params | options)
