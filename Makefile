# Start with `make demo` or `make test`. Use only relative paths here, because the clone's path may contain spaces.

PYTHON ?=
ARGS ?=
PYTEST_ARGS ?=
BOOT := python3 tools/bootstrap.py
RUN := .venv/bin/python
export PYTHON
# Without cached bytecode, a process takes three times as long to start, and the tests start hundreds of them.
unexport PYTHONDONTWRITEBYTECODE
export PYTHONPYCACHEPREFIX := $(CURDIR)/.tools/pycache

PYTEST := $(RUN) -m pytest -n auto

OLDEST_PYTHON ?= $(or $(wildcard .tools/python3.12/bin/python),python3.12)
OLDEST_POSTGRES_BIN ?= /usr/lib/postgresql/15/bin
OLDEST_PYTEST := .tools/oldest/bin/python -m pytest -n auto --maxprocesses=4 --postgres-bin="$(OLDEST_POSTGRES_BIN)"
# The tests that depend most on the versions. `make drill-oldest` runs the others.
OLDEST_IN_CI := $(addprefix tests/, \
	admin/test_details.py admin/test_navigation.py limit_enforcement/test_concurrency.py \
	limit_enforcement/test_sequences.py database_configurations/test_atomic_transactions.py \
	database_configurations/test_sessions.py management/test_doctor.py migrations/test_migrate.py migrations/test_backup_docs.py models \
	outbox/test_outbox_publish.py query_plans/test_hot_path.py worker_processes/test_cut_connections.py store \
	django_tasks_backend/test_backend.py django_tasks_backend/test_running.py \
	row_level_security/test_role_privileges.py row_level_security/test_row_policies.py test_checks.py \
	row_level_security/test_policy_index_conditions.py \
	mail private_names tracing/test_sentry.py celery_broker celery_worker project_setups \
	typed_arguments/test_jobs.py typed_arguments/test_values.py worker/test_sync_call_stops.py)

# The folders of each part of `make drill`. Split a part before it takes 20 minutes.
DRILLS := admin bench celery faults guides stateful plans processes progress upgrades large-upgrades
DRILL_admin := tests/admin tests/limit_management
DRILL_bench := tests/bench
DRILL_celery := tests/celery_differential
DRILL_faults := tests/fault_injection
DRILL_guides := $(filter-out tests/operations_guides/test_upgrade_%,$(wildcard tests/operations_guides/test_*.py)) tests/metrics
DRILL_stateful := tests/stateful tests/row_level_security
DRILL_plans := tests/enqueue_options tests/maintenance tests/query_plans tests/store
DRILL_processes := tests/celery_worker tests/known_bugs tests/worker_processes
DRILL_progress := tests/progress
DRILL_upgrades := tests/compatibility tests/operations_guides/test_upgrade_guide.py
DRILL_large-upgrades := tests/operations_guides/test_upgrade_at_size.py
DRILL_other := $(foreach part,$(DRILLS),$(addprefix --ignore=,$(DRILL_$(part))))

.PHONY: help demo test test-all test-slow test-oldest lint docs reference sql drill bench soak stop clean
.PHONY: environment oldest-environment compile-tests

help: ## Show this list
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' Makefile

environment: ## Create or update .venv
	@$(BOOT)

# Once per environment. Otherwise each pytest process would compile the same thousands of modules at the same time.
compile-tests: environment
	@[ -e .venv/compiled ] || { $(RUN) -m pytest --quick --collect-only >/dev/null 2>&1; touch .venv/compiled; }

oldest-environment:
	@$(BOOT) --python "$(OLDEST_PYTHON)" --venv .tools/oldest --requirements requirements/oldest.txt

demo: environment ## Run the example project until Ctrl-C (options: ARGS=--once, ARGS="'/a folder' --once", PORT=8001)
	@$(RUN) manage.py demo $(ARGS)

test: compile-tests ## Test the main behavior of each feature (or all of one folder: PYTEST_ARGS=tests/domain)
	@$(PYTEST) $(if $(findstring command,$(origin MARKERS)),-m "$(MARKERS)",--quick) $(PYTEST_ARGS)

test-all: compile-tests ## Run every other test of behavior, including processes, faults, upgrades and a browser
	@$(PYTEST) --not-quick $(PYTEST_ARGS)

test-slow: compile-tests
	@$(PYTEST) -m "slow and not drill" $(PYTEST_ARGS)

test-oldest: oldest-environment ## Run the core tests on the oldest supported Python, Django, psycopg and PostgreSQL
	@$(OLDEST_PYTEST) -m "(not slow or oldest) and not drill" $(OLDEST_IN_CI) $(PYTEST_ARGS)

drill: ## Run all drills, or one part with `make drill-PART` (for longer random runs: DRILL_SECONDS=3600)
	@$(MAKE) --no-print-directory --keep-going $(DRILLS:%=drill-%) drill-other drill-variants drill-oldest drill-released

# Each of these drills can keep several cores busy.
$(DRILLS:%=drill-%) drill-other: drill-%: compile-tests
	@$(PYTEST) --maxprocesses=4 -m drill -o faulthandler_timeout=0 $(DRILL_$*) $(PYTEST_ARGS)

drill-extended: test-all

drill-variants: compile-tests
	@$(PYTEST) --variants $(PYTEST_ARGS)

drill-setups: compile-tests
	@$(PYTEST) -m "" tests/project_setups $(PYTEST_ARGS)

drill-released: environment ## Run the last release's own tests on this code
	@$(RUN) -m tests.compatibility.released_tests $(ARGS) $(PYTEST_ARGS)

drill-oldest: oldest-environment
	@$(OLDEST_PYTEST) -m "(not slow or oldest) and not drill" $(addprefix --ignore=,$(OLDEST_IN_CI)) $(PYTEST_ARGS)

bench: ## Compare speed with other job queues, in about an hour (options: ARGS=--help)
	@$(BOOT) --venv .tools/bench/venv --requirements requirements/bench.txt
	@.tools/bench/venv/bin/python -m tools.bench_peers $(ARGS)

soak: environment ## Run a long mixed workload with worker crashes (options: ARGS=--help)
	@$(RUN) -m tools.soak $(ARGS)

lint: environment ## Check style, types and migrations
	@$(RUN) -m ruff check .
	@$(RUN) -m ruff format --check .
	@$(RUN) -m mypy
	@$(RUN) manage.py check
	@$(RUN) manage.py makemigrations --check --dry-run

docs: environment ## Build the documentation into site/; any warning is an error
	@$(RUN) -m mkdocs build

reference: environment ## Generate the reference pages and schema.sql again
	@$(RUN) tools/write_reference.py
	@$(RUN) tools/write_schema.py

sql: environment ## Print a statement or fragment with its fragments expanded (for example, ARGS=claim_jobs)
	@$(RUN) -m tools.print_statement $(ARGS)

stop: ## Stop the bundled PostgreSQL
	@python3 -S -m example_project.embedded stop

clean: ## Stop the bundled PostgreSQL, and delete its data and the virtual environment
	@python3 -S -m example_project.embedded remove
	@rm -rf .venv .tools .postgres .mypy_cache .pytest_cache .ruff_cache site
	@echo "Deleted the virtual environment. \`make demo\` or \`make test\` will recreate it."
