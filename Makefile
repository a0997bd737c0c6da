# Two commands for a newcomer: `make demo` and `make test`. Relative paths only: the clone may lie under a space.

PYTHON ?=
ARGS ?=
PYTEST_ARGS ?=
BOOT := python3 tools/bootstrap.py
RUN := .venv/bin/python
export PYTHON
# a process that may not keep what it has compiled takes three times as long to start, and the tests start hundreds
unexport PYTHONDONTWRITEBYTECODE
export PYTHONPYCACHEPREFIX := $(CURDIR)/.tools/pycache

.PHONY: help demo test test-slow lint docs drill bench soak stop clean environment

help: ## Show this list
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' Makefile

environment: ## Create or update .venv
	@$(BOOT)

demo: environment ## Run the example project until Ctrl-C (options: ARGS=--once, ARGS="'/a folder' --once", PORT=8001)
	@$(RUN) manage.py demo $(ARGS)

test: environment ## Run the fast tests (to select tests: PYTEST_ARGS=tests/domain)
	@$(RUN) -m pytest -n auto -m "not slow and not drill" $(PYTEST_ARGS)

test-slow: environment ## Run the tests that start processes or use large data sets
	@$(RUN) -m pytest -n auto -m "slow and not drill" $(PYTEST_ARGS)

drill: environment ## Run the long stress tests and all query plan tests (for longer random runs: DRILL_SECONDS=3600)
	@$(RUN) -m pytest -n auto -m drill -o faulthandler_timeout=0 $(PYTEST_ARGS)

bench: ## Compare speed with other job queues, in about 15 minutes (options: ARGS=--help)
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

stop: ## Stop the bundled PostgreSQL
	@python3 -S -m example_project.embedded stop

clean: ## Stop the bundled PostgreSQL, and delete its data and the virtual environment
	@python3 -S -m example_project.embedded remove
	@rm -rf .venv .tools .postgres .mypy_cache .pytest_cache .ruff_cache site
	@echo "Deleted the virtual environment. \`make demo\` or \`make test\` will recreate it."
