"""Compare django_pgbroker with other job queues and print a Markdown table.

The benchmark starts its own PostgreSQL. To use another server, set DATABASE_URL. That server must be otherwise idle
and allow 300 connections, and the user must be allowed to create databases and run CHECKPOINT.
"""

import argparse
import json
import math
import signal
import sys
from contextlib import closing
from pathlib import Path

from tools.bench_peers import chart, report, servers
from tools.bench_peers.runner import Runner
from tools.bench_peers.systems import SYSTEMS

KINDS = ["single", "noop", "orm", "wait", "sequence", "pickup", "trips", "idle", "open", "fleet"]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench_peers", description=__doc__)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS), help="Run only these systems.")
    parser.add_argument(
        "--measure",
        nargs="+",
        choices=KINDS,
        default=KINDS,
        help="Take only these measurements. 'noop' includes bulk enqueue and WAL. 'open' is a steady load while "
        "another transaction stays open. 'trips' counts round trips through a proxy that adds 20 ms. 'fleet' "
        "gives 1, 20 and 50 workers 20 jobs a second, and 6 workers 100.",
    )
    parser.add_argument("--rounds", type=int, default=3, help="Run this many rounds. Defaults to 3.")
    parser.add_argument("--scale", type=float, default=1, help="Multiply the number of jobs by this factor.")
    parser.add_argument(
        "--open-seconds", type=int, default=120, help="Run 'open' for this long, once per system. Defaults to 120."
    )
    parser.add_argument("--json", type=Path, help="Write the raw results to this file.")
    parser.add_argument("--svg", type=Path, help="Write a bar chart to this file.")
    parser.add_argument("--from-json", type=Path, help="Render the results in this file instead of measuring.")
    options = parser.parse_args()
    if options.rounds < 1 or options.open_seconds < 1 or not 0 < options.scale < math.inf:
        parser.error("--rounds, --scale and --open-seconds must be positive.")
    if options.from_json and not options.from_json.is_file():
        parser.error(f"The file {options.from_json} does not exist.")
    for path in (options.json, options.svg):
        if path and not path.parent.is_dir():
            parser.error(f"The directory {path.parent} does not exist.")
    return options


def main() -> int:
    options = parse_arguments()
    if options.from_json:
        results = json.loads(options.from_json.read_text())
    else:
        with servers.postgres() as url, closing(servers.Database(url)) as server:
            runner = Runner(server, options.systems, options.rounds, options.scale, options.open_seconds)
            results = runner.run(options.measure)
    print(report.markdown(results))
    if options.json:
        options.json.write_text(json.dumps(results, indent=1) + "\n")
    if options.svg:
        options.svg.write_text(chart.svg(results))
    return int(any(row["errors"] for row in results["rows"].values()))


if __name__ == "__main__":
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
