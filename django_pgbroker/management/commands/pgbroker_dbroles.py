"""``manage.py pgbroker_dbroles``: PostgreSQL roles, grants and row-level security."""

from argparse import Namespace

from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain.dbroles.comparison import Comparison
from django_pgbroker.domain.formatting import counted
from django_pgbroker.management.base import BrokerCommand, add_database_option
from django_pgbroker.management.output.text import write_json
from django_pgbroker.operations.setup.database_roles import apply_roles, choose_rls, compare_roles, write_script


class Command(BrokerCommand):
    help = (
        "Manage the PostgreSQL roles owner, producer, worker, maintenance, operator and reader. With "
        "PGBROKER['TENANCY'] on, also manage row-level security. For Django's permission groups, use pgbroker_roles."
    )
    examples = """
manage.py pgbroker_dbroles apply
manage.py pgbroker_dbroles check --json
manage.py pgbroker_dbroles sql --prefix shop_jobs
"""

    def add_arguments(self, parser: CommandParser) -> None:
        for name, run, purpose in (
            ("apply", self._apply, "Create the roles, and repair owners, grants and policies."),
            ("check", self._check, "List wrong owners, grants, policies and roles. Exit with 1 if there are any."),
            ("sql", self._print_sql, "Print the SQL that apply would run on this database."),
        ):
            subparser = self.add_subcommand(parser, name, run, purpose)
            subparser.set_defaults(covers_all_databases=name != "sql")
            subparser.add_argument(
                "--prefix", help="Name the roles PREFIX_owner and so on. Defaults to the prefix in use, or pgbroker."
            )
            if name == "check":
                self.add_read_options(subparser)
            else:
                add_database_option(subparser)
                subparser.add_argument(
                    "--disable-rls", action="store_true", help="Remove row-level security, and keep the roles."
                )

    def _apply(self, options: Namespace) -> None:
        rls = choose_rls(disable=options.disable_rls)
        repaired = apply_roles(options.database, options.prefix, rls=rls)
        # The first run makes hundreds of changes. Only those that affect existing logins are worth reading.
        is_first = any(each.code == "not_applied" for each in repaired)
        for each in repaired:
            if not is_first or each.code in {"former_owner", "excess_grant", "excess_policy"}:
                self.stdout.write(f"Fixed: {each.message}")
        self.stdout.write(f"Made {counted(len(repaired), 'change')}.")
        comparison = compare_roles(options.database, options.prefix, rls=rls)
        self._summarize(comparison)
        if is_first:
            self.stdout.write(f"Grant a role to each login, for example: GRANT {comparison.prefix}_worker TO my_login;")
        remaining = comparison.list_differences()
        for each in remaining:
            self.stderr.write(f"Not fixed: {each.message}")
        if comparison.rls and any(each.code == "foreign_grant" for each in remaining):
            self.stderr.write("With row-level security, a login needs one of the roles. Direct grants are not enough.")
        if any(each.statements for each in remaining):
            raise CommandError(f"Some changes had no effect. Run this command as a member of {comparison.owner}.")

    def _check(self, options: Namespace) -> None:
        comparison = compare_roles(options.database, options.prefix, rls=choose_rls())
        found = comparison.list_differences()
        if options.json:
            problems = [{"code": each.code, "message": each.message, "sql": each.statements} for each in found]
            write_json(
                self.stdout, {"prefix": comparison.prefix, "rls": comparison.catalog.has_rls, "problems": problems}
            )
        elif found:
            for each in found:
                self.stdout.write(each.message)
        else:
            self._summarize(comparison)
            self.stdout.write("No problems found.")
        if found:
            next_step = " Run `manage.py pgbroker_dbroles apply`." if any(each.statements for each in found) else ""
            raise CommandError(f"Found {counted(len(found), 'problem')}.{next_step}")

    def _print_sql(self, options: Namespace) -> None:
        rls = choose_rls(disable=options.disable_rls)
        comparison = compare_roles(options.database, options.prefix, rls=rls, adds_maintenance=True)
        found = comparison.list_differences()
        self.stdout.write(write_script(found))
        for each in found:
            if not each.statements:
                self.stderr.write(f"Not fixed by this script: {each.message}")

    def _summarize(self, comparison: Comparison) -> None:
        self.stdout.write(f"Roles: {', '.join([comparison.owner, *comparison.runtime])}.")
        if comparison.maintenance not in comparison.runtime:
            next_step = (
                "To add it, run `manage.py pgbroker_dbroles apply` with a login that has CREATEROLE."
                if comparison.can_have_maintenance
                else "Its name is too long or belongs to a login. Rename that login, or use another prefix."
            )
            self.stdout.write(f"The optional role {comparison.maintenance} is not set up. {next_step}")
        self.stdout.write(f"Row-level security is {'on' if comparison.rls else 'off'}.")
        if comparison.rls and not choose_rls():
            self.stderr.write(
                "PGBROKER['TENANCY'] is off, so this project sees no jobs. Turn it on, or run "
                "`manage.py pgbroker_dbroles apply --disable-rls`."
            )
