"""The base class for commands that use all databases together, with one confirmation and one report."""

from argparse import Namespace
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Any

from django.core.management.base import CommandError
from django.db import Error, connections

from django_pgbroker.conf import get_settings
from django_pgbroker.management.base import BrokerCommand
from django_pgbroker.management.errors import describe_database_error
from django_pgbroker.operations.databases import committing


class AllDatabasesCommand(BrokerCommand):
    def handle(self, *args: Any, **options: Any) -> None:
        super().handle(*args, **options, only_database=options.get("database"))

    def choose_databases(self, options: Namespace) -> Sequence[str]:
        return [get_settings().database]

    def run(self, options: Namespace) -> None:
        aliases = [options.only_database] if options.only_database else get_settings().databases
        try:
            with ExitStack() as stack:
                for alias in aliases:
                    stack.enter_context(committing(alias))
                self.run_on_databases(options, aliases)
        except Error as error:
            failed = next((alias for alias in aliases if connections[alias].errors_occurred), options.database)
            raise CommandError(describe_database_error(failed, error)) from error

    def run_on_databases(self, options: Namespace, aliases: Sequence[str]) -> None:
        raise NotImplementedError
