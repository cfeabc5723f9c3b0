# Each target creates the virtual environment if necessary. It needs Python 3.11 or newer, and make.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:

PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.made
# The number of test processes, each with its own server. WORKERS=0 runs the tests in one process.
WORKERS ?= 2
PYTEST := $(REPEAT) $(BIN)/python -m pytest -n $(WORKERS) --dist worksteal
STORAGE_TESTS = $(addprefix tests/, core batch apps/client apps/maintenance apps/worker bridge testing proofs stress)
DATABASE_TESTS = $(addprefix tests/, core batch callbacks cron dead_letters jobs monitoring queues) \
	$(addprefix tests/, apps/client apps/maintenance apps/worker embedded pooler proofs stress)
WITHOUT_BROWSER := -m "not soak and not browser" --ignore tests/proofs/test_kill.py
PG15_BIN ?= /usr/lib/postgresql/15/bin

unexport PYTHONDONTWRITEBYTECODE
export PIP_DISABLE_PIP_VERSION_CHECK := 1
export PIP_CONSTRAINT := $(CURDIR)/constraints.txt
export PIP_BUILD_CONSTRAINT := $(CURDIR)/constraints.txt

.PHONY: help
help: ## List all targets
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | awk -F':.*## ' '{printf "  %-14s %s\n", $$1, $$2}'

$(STAMP): pyproject.toml constraints.txt
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || { echo "awa needs Python 3.11 or newer; name one: make PYTHON=python3.12 $(MAKECMDGOALS)" >&2; exit 1; }
	@$(PYTHON) -m venv $(VENV) || { echo "no venv module; on Debian: apt-get install python3-venv" >&2; exit 1; }
	$(BIN)/python -m pip install --quiet --no-warn-script-location -e '.[server,embedded,dev]'
	@touch $@

.PHONY: setup
setup: $(STAMP) ## Create the virtual environment in .venv (takes a minute)

.PHONY: demo
demo: $(STAMP) ## Run the demo: change 30,000 jobs while workers run
	$(BIN)/awa demo

.PHONY: dev
dev: $(STAMP) ## Start a server, a worker and the console with example jobs
	$(BIN)/awa dev

.PHONY: test
test: lint types unit ## Check style, types and imports, and run all tests

.PHONY: unit
unit: $(STAMP) ## Run tests: make unit ARGS="tests/cron -k pause"
	$(PYTEST) $(ARGS)

.PHONY: unit-pg15
unit-pg15: $(STAMP) ## Run the database tests on PostgreSQL 15 (PG15_BIN)
	@# test_kill.py is left out, because it kills processes of Awa, regardless of the server.
	@# test_other_servers.py moves data from 15 to the embedded server in the normal run.
	AWA_POSTGRES_BIN=$(PG15_BIN) AWA_TEST_PG_BIN=$(PG15_BIN) $(PYTEST) $(WITHOUT_BROWSER) \
		--ignore tests/core/db/test_other_servers.py $(DATABASE_TESTS)

.PHONY: unit-canonical
unit-canonical: $(STAMP) ## Run the database tests on the canonical storage
	AWA_TEST_STORAGE=canonical $(PYTEST) $(WITHOUT_BROWSER) $(STORAGE_TESTS)

.PHONY: lint
lint: $(STAMP) ## Check style and imports
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports --no-cache

.PHONY: format
format: $(STAMP) ## Format the code
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

.PHONY: types
types: $(STAMP) ## Check the types of src
	$(BIN)/mypy

.PHONY: docs
docs: $(STAMP) ## Test the documentation
	$(PYTEST) tests/docs

.PHONY: schema
schema: $(STAMP) ## Update docs/reference/schema.sql
	AWA_RENEW_SCHEMA=1 $(PYTEST) tests/core/db -k committed_schema

.PHONY: wording
wording: $(STAMP) ## Update tests/house/wording.txt and the documented operation kinds
	AWA_RENEW_WORDING=1 $(BIN)/python -m pytest -q tests/house/test_wording.py tests/docs/test_operation_kinds.py

.PHONY: bench
bench: $(STAMP) ## Run the benchmarks and compare them with the budgets
	$(BIN)/python -m bench

.PHONY: soak
soak: $(STAMP) ## Run the long versions of the random tests
	AWA_SOAK=1 $(PYTEST) -m soak --timeout=7200

.PHONY: ci
ci: test ## Run everything that a change has to pass, on both storages and PostgreSQL 15
	$(MAKE) unit-canonical STORAGE_TESTS="tests/core tests/batch tests/proofs tests/stress tests/upgrades"
	@if [ -x $(PG15_BIN)/postgres ]; then $(MAKE) unit-pg15; else echo "no PostgreSQL 15 in $(PG15_BIN): second run left out"; fi

.PHONY: constraints
constraints: ## Update constraints.txt to the newest versions
	rm -rf .cache/constraints && $(PYTHON) -m venv .cache/constraints
	env -u PIP_CONSTRAINT -u PIP_BUILD_CONSTRAINT .cache/constraints/bin/python -m pip install --quiet hatchling editables -e '.[server,embedded,dev]'
	.cache/constraints/bin/python -m pip list --format=freeze --exclude-editable --exclude pip --exclude setuptools > constraints.txt
	rm -rf .cache/constraints

.PHONY: clean
clean: ## Delete what the targets created
	rm -rf $(VENV) .cache .mypy_cache .pytest_cache .ruff_cache .hypothesis build dist
