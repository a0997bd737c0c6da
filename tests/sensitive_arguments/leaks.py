"""Places where the marker could end up, and handlers that try to put it there."""

import json
import logging
from io import StringIO
from threading import Thread

from django.core.management import call_command

from django_pgbroker import Discard
from tests.row_level_security.roles import run_sql
from tests.sensitive_arguments.keys import MARKER


def command(name, *args):
    out = StringIO()
    call_command(f"pgbroker_{name}", *map(str, args), stdout=out, stderr=out)
    return out.getvalue()


def find_leaks(folder):
    """Return the tables and files that contain the marker, even if it's truncated."""
    tables = run_sql(
        "select format('%I.%I', schemaname, tablename) from pg_tables where schemaname in ('pgbroker', 'public')"
    )
    search = " union all ".join(f"select '{name}' from {name} t where t::text ~ '{MARKER[:6]}'" for (name,) in tables)
    return run_sql(search) + [path for path in folder.rglob("*.json") if MARKER in path.read_text()]


def leak(ctx, card: dict):
    number = card.pop("numbers")[0]
    ctx.logger.warning("charging %r", number, extra={"fields": {"card": [number]}})
    logging.getLogger("shop").warning(json.dumps(number))
    for target, args in ((ctx.logger.warning, [number]), (ctx.progress, [1, 2, number])):
        thread = Thread(target=target, args=args)
        thread.start()
        thread.join()
    try:
        raise ExceptionGroup(number, [KeyError(number), ValueError(number.encode())])
    except ExceptionGroup as error:
        error.add_note(number)
        logging.getLogger("shop").exception("failed")
        raise Discard(f"bad {number}") from error


async def leak_async(ctx, card: dict):
    leak(ctx, card)
