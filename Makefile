# Every target first creates the environment if needed; a new checkout only needs Python 3.15.
VENV ?= .venv
BIN := $(VENV)/bin
# The demo has a small environment of its own, so that it need not wait for the tools of the tests.
DEMO_VENV := build/demo-venv
# Without FULL=1, the demo indexes a part of the standard library: enough to kill a worker midway.
DEMO_PATTERN := [a-mz]*.py
STDLIB = $(shell $(DEMO_VENV)/bin/python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')
DEMO_INPUT = $(if $(FULL)$(findstring --corpus,$(OPTIONS)),,--corpus '$(STDLIB)' --pattern '$(DEMO_PATTERN)')
SEEDS ?= 1000
# With SEED, a simulation begins with that seed instead of its usual one.
SEED =
# With SEARCH_SECONDS, it continues with further seeds until that time has passed.
SEARCH_SECONDS =
SEED_RANGE = --seeds $(SEEDS) $(if $(SEED),--first $(SEED)) $(if $(SEARCH_SECONDS),--seconds $(SEARCH_SECONDS))
STORIES := repairs gated operated partitioned unattended reviewed payouts trees versioned
ONE_SEED = $(if $(SEED),--seed $(SEED))
SECONDS ?= 60
# Number of test processes. Long tests mostly wait for what they have started; quick ones compute.
TESTERS ?= 4
test coverage: TESTERS = logical --maxprocesses 8
PARALLEL = -q -n $(TESTERS) --dist loadfile --no-loadscope-reorder
# With AT, tests run on a clock that begins at that time.
AT =
CLOCK = $(if $(AT),.ci/at-time '$(AT)' )
# With FAILURES, it records failed tests in that file, and `rerun-failures` gives the verdict.
RECORD_FAILURES = $(FAILURES:%=--failures=%)
PYTEST = $(CLOCK)$(BIN)/python -m pytest $(PARALLEL) $(RECORD_FAILURES)
FULL_PYTEST = $(CLOCK)$(FULL_VENV)/bin/python -m pytest $(PARALLEL) $(RECORD_FAILURES) --no-skips
# The seed that shuffles the tests of `make test-all`; `default` draws one.
ORDER = 1564669237
TESTS =
test coverage: TESTS = --tier quick
# Tests start thousands of processes. Where this is set, as in most containers, each would compile
# its imports anew, which takes longer than all else that it does.
unexport PYTHONDONTWRITEBYTECODE
# All extras, and all that tests compare with. `make test` and `make check` must pass without them.
FULL_VENV := build/full-venv
FULL_GROUPS := bench etcd-clients web-tests web-services chart-tests
export PATH := $(PATH):$(CURDIR)/build/programs/bin
SHELL_SCRIPTS = $(shell grep -rlIE '^.!/.*[/ ](ba)?sh\b' --exclude-dir=node_modules --exclude='*.py' --exclude='*.md' \
    .ci benchmarks coord deploy docs examples simulation tests)
MACOS := MASK=darwin PYTHONPATH=$(CURDIR)/tests/platforms/mask
CHART := deploy/kubernetes/chart
NODE_BIN := .ci/console/node_modules/.bin
TYPESCRIPT := examples/typescript
BIOME = $(NODE_BIN)/biome check --config-path .ci/console --error-on-warnings workers/console/pages/*.js
PIP = $(BIN)/python -m pip install --quiet --disable-pip-version-check
# Older versions of pip know no dependency groups.
INSTALL = $(PIP) 'pip>=25.1' && $(PIP)

.DEFAULT_GOAL := help
.PHONY: $(shell sed -nE 's/^([a-z-]+):.*/\1/p' Makefile)

help:
	@awk -F ':.*## ' '/^##@/ {print "\n" substr($$0, 5)} /^[a-z-]+:.*## / {printf "  %-18s%s\n", $$1, $$2}' Makefile

$(VENV)/.stamp: requirements-dev.lock pyproject.toml .ci/set-up
	@VENV=$(VENV) PYTHON="$(PYTHON)" .ci/set-up
	@touch $@

$(FULL_VENV)/.stamp: requirements-dev.lock pyproject.toml .ci/set-up
	@VENV=$(FULL_VENV) PYTHON="$(PYTHON)" .ci/set-up
	[ -x $(FULL_VENV)/bin/uv ] || $(FULL_VENV)/bin/python -m pip install --quiet --disable-pip-version-check uv
	$(FULL_VENV)/bin/uv pip install --quiet --python $(FULL_VENV) --compile-bytecode \
	    --requirements pyproject.toml --all-extras $(addprefix --group=,$(FULL_GROUPS))
	@touch $@

full-environment: programs $(FULL_VENV)/.stamp

programs:
	@.ci/programs
	@$(MAKE) --no-print-directory $(TYPESCRIPT)/node_modules/.stamp

$(DEMO_VENV)/.stamp: requirements-dev.lock .ci/demo-packages .ci/set-up
	@VENV=$(DEMO_VENV) PYTHON="$(PYTHON)" .ci/set-up demo
	@touch $@

bytecode: $(VENV)/.stamp
	@$(BIN)/python -m compileall -q -j 0 coord transport recipes workers simulation

$(NODE_BIN)/.stamp: .ci/console/package-lock.json
	@command -v npm >/dev/null || { echo "checking the console's scripts needs Node.js with npm" >&2; exit 1; }
	npm ci --prefix .ci/console --no-audit --no-fund --loglevel error
	@touch $@

$(TYPESCRIPT)/node_modules/.stamp: $(TYPESCRIPT)/package-lock.json
	npm ci --prefix $(TYPESCRIPT) --ignore-scripts --no-audit --no-fund --loglevel error
	@touch $@

# openapi-typescript needs an older TypeScript than the console's checks, so it uses the example's versions.
build/console/.stamp: $(TYPESCRIPT)/package-lock.json
	@mkdir -p $(@D) && cp $(TYPESCRIPT)/package*.json $(TYPESCRIPT)/.npmrc $(@D)
	npm ci --prefix $(@D) --ignore-scripts --no-audit --no-fund --loglevel error
	@touch $@

# In an environment of its own, so that its pytest plugin stays out of the other tests.
build/schemathesis/bin/st: | $(VENV)/.stamp
	$(BIN)/python -m venv build/schemathesis
	build/schemathesis/bin/pip install --quiet --disable-pip-version-check 'schemathesis~=4.32.5'

$(VENV)/.docs-stamp: $(VENV)/.stamp
	$(INSTALL) --group docs
	@touch $@

build/mermaid/node_modules:
	@command -v npm >/dev/null || { echo "the site's diagrams need Node.js with npm" >&2; exit 1; }
	npm install --prefix build/mermaid --ignore-scripts --no-audit --no-fund --loglevel error @mermaid-js/tiny@12.4.0

##@ Every day

demo: $(DEMO_VENV)/.stamp ## build a search index on a cluster while the leader and a worker are killed
	$(DEMO_VENV)/bin/python -m coord.cli demo index $(DEMO_INPUT) $(OPTIONS)

test: bytecode ## run the quick tests, or TESTS
	$(PYTEST) $(TESTS)

check: bytecode lint types ## run linters, type checks, import contracts and house rules
	$(BIN)/python -m pytest -q tests/house

lint: $(VENV)/.stamp check-console
	$(BIN)/ruff check
	$(BIN)/ruff format --check
	$(BIN)/lint-imports --no-cache
	$(BIN)/shellcheck $(SHELL_SCRIPTS)

types: $(VENV)/.stamp
	$(BIN)/mypy coord simulation

types-macos: $(VENV)/.stamp
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin coord simulation

# Every test file must be importable without the extras.
check-collection: $(VENV)/.stamp
	@listed=$$($(BIN)/python -m pytest -qq --collect-only) || { echo "$$listed" | tail -n 60; exit 1; }

rerun-failures: $(VENV)/.stamp
	$(BIN)/python -m tests.flaky $(FAILURES)

format: $(VENV)/.stamp ## format the code and fix what ruff can fix
	$(BIN)/ruff check --fix
	$(BIN)/ruff format

examples: bytecode ## run all examples on a temporary cluster
	@$(BIN)/python -m coord.testing.with_cluster --nodes 1 -- sh -ec \
	    'for file in examples/*.py; do echo "== $$file"; timeout 120 $(BIN)/python $$file; done'

clean: ## delete build results and the environment
	rm -rf $(VENV) build dist .ci/console/node_modules .mypy_cache .ruff_cache .pytest_cache .hypothesis

##@ Documentation

docs: $(VENV)/.docs-stamp build/mermaid/node_modules ## build the site in build/site, and fail on any warning; needs npm
	NO_MKDOCS_2_WARNING=1 $(BIN)/python -m mkdocs build

docs-serve: docs ## build the site, and serve it at http://127.0.0.1:8000
	$(BIN)/python -m http.server --bind 127.0.0.1 --directory build/site

screenshots: bytecode ## take the pictures of the console for the README and the docs; needs Chromium
	$(BIN)/python -m tests.docs.screenshots

gallery: bytecode ## take screenshots of every page of the console in build/gallery; needs Chromium
	$(BIN)/python -m tests.workers.console.gallery build/gallery

figures: bytecode ## measure and rewrite the figures of the README and docs/reference/performance.md
	$(INSTALL) --group bench --group bench-jobs
	$(BIN)/python -m benchmarks.releases.figures

##@ More tests

test-all: TESTS = -m 'not campaign'
test-all: full-environment ## run all tests except the campaigns, or TESTS, and fail on a skip; installs servers and a browser
	$(FULL_PYTEST) --timeout 600 --durations 30 --randomly-seed $(ORDER) $(TESTS)

test-campaigns: full-environment ## run the campaigns, or those in TESTS
	$(FULL_PYTEST) --timeout 2400 --durations 30 -m campaign $(TESTS)

test-previous: full-environment ## run the previous release's tests that have changed since, or TESTS, against this code
	$(FULL_VENV)/bin/python -m tests.releases.previous_tests $(PARALLEL) --timeout 600 --randomly-seed $(ORDER) $(TESTS)

test-week: full-environment ## run the tests that use the real clock at six critical moments; needs libfaketime
	.ci/week $(FULL_PYTEST) --timeout 600

coverage: bytecode ## print the branch coverage of `make test`, or of TESTS=tests/workers/flows
	$(INSTALL) --group coverage
	rm -rf build/coverage
	$(BIN)/coverage run -m pytest -q -n $(TESTERS) --dist loadfile --timeout 600 $(TESTS); status=$$?; \
	    $(BIN)/coverage combine --quiet && $(BIN)/coverage report && exit $$status

test-macos: ## run `make test` under a mask that makes Linux look like macOS
	$(MACOS) $(MAKE) test

test-keyboard: bytecode ## do every action of the console by keyboard alone; needs Chromium
	KEYBOARD=1 $(PYTEST) --timeout 300 $(addprefix tests/workers/console/test_,every_action.py on_call.py pages.py runs.py schedules_and_runs.py understanding.py users.py)

test-openapi: bytecode build/schemathesis/bin/st ## check the HTTP API against its description with Schemathesis, which gets OPTIONS
	$(BIN)/python -m tests.workers.console.api.conformance build/schemathesis/bin/st $(OPTIONS)

test-celery: $(VENV)/.stamp ## run the integration tests of kombu and Celery on coord and Redis (one hour)
	$(INSTALL) --group bench pytest-subtests pydantic django $(if $(CELERY),'celery==$(CELERY).*' 'kombu==$(CELERY).*')
	$(BIN)/python -m benchmarks.celery.celery_suites

test-etcd: $(VENV)/.stamp ## check that etcd's clients lose nothing in bursts and failovers
	$(BIN)/python -m benchmarks.etcd.etcd_clients

test-kubernetes: $(VENV)/.stamp ## run Kubernetes' control plane on coord while members are killed
	$(BIN)/python -m benchmarks.kubernetes.kubernetes

test-chart: $(VENV)/.stamp ## install the chart on a real control plane, and run its drills, or DRILLS; needs root
	$(INSTALL) --group chart-tests
	root=$$(mktemp -d) && chmod 755 $$root && OFFLINE=1 ROOT=$$root .ci/image && \
	    $(if $(DRILLS),,$(BIN)/python -m benchmarks.kubernetes.application $$root $(PREVIOUS:%=--previous %) &&) \
	    $(BIN)/python -m benchmarks.kubernetes.chart $$root $(PREVIOUS:%=--previous %) $(DRILLS); code=$$?; rm -rf $$root; exit $$code

##@ More checks

check-console: $(NODE_BIN)/.stamp build/console/.stamp $(VENV)/.stamp ## check format, lint and types of the console's scripts; needs npm
	$(BIOME)
	$(BIN)/python .ci/console/write_openapi.py build/console/openapi.json
	build/console/node_modules/.bin/openapi-typescript build/console/openapi.json --output build/console/openapi.d.ts
	$(NODE_BIN)/tsc --project .ci/console

format-console: $(NODE_BIN)/.stamp ## format the console's scripts; needs npm
	$(BIOME) --write

release-check: $(VENV)/.stamp ## run all that a release must pass, or PARTS, and print one table
	@$(BIN)/python .ci/release_check.py $(PARTS)

##@ Simulations and faults

sim: $(VENV)/.stamp ## simulate SEEDS (1000) clusters with faults
	$(BIN)/python -m simulation.cluster $(SEED_RANGE)

sim-recipes: SEEDS = 500
sim-recipes: $(VENV)/.stamp ## simulate SEEDS (500) clusters with faults and programs that use recipes
	$(BIN)/python -m simulation.recipes $(SEED_RANGE)

sim-jobs: SEEDS = 500
sim-jobs: $(VENV)/.stamp ## simulate SEEDS (500) clusters with faults, workers and stewards
	$(BIN)/python -m simulation.jobs $(SEED_RANGE)

sim-combinations: SEEDS = 3000
sim-combinations: $(VENV)/.stamp ## simulate SEEDS (3000) combinations of job features with faults
	$(BIN)/python -m simulation.jobs.combinations $(SEED_RANGE)

sim-stories: $(VENV)/.stamp ## simulate SEEDS (1000) runs of each application that operators repair over many nights
	status=0; for story in $(STORIES); do \
	    $(BIN)/python -m simulation.jobs.combinations --$$story $(SEED_RANGE) || status=1; \
	done; exit $$status

sim-edits: SEEDS = 2000
sim-edits: $(VENV)/.stamp ## edit SEEDS (2000) random durable functions between their replays
	$(BIN)/python -m simulation.edits $(SEED_RANGE)

search: ## search for rare bugs for several hours: the campaigns, six critical moments, and all simulators with new seeds
	$(MAKE) --keep-going test-campaigns test-week sim sim-recipes sim-jobs sim-combinations sim-stories sim-edits \
	    SEED=$(or $(SEED),$$(date +%s))

chaos: $(VENV)/.stamp ## kill, pause and disconnect real nodes for SECONDS (60), and check the history
	$(BIN)/python -m simulation.chaos.cluster --seconds $(SECONDS) $(OPTIONS)

chaos-jobs: $(VENV)/.stamp ## kill and pause workers, stewards and leader nodes for SECONDS (60), and check all jobs
	$(BIN)/python -m simulation.chaos.jobs --seconds $(SECONDS) $(ONE_SEED) --durable 0.04

sim-costs: $(VENV)/.stamp ## simulate what kills, cuts, a sick worker and a deployment cost in idle and discarded seconds
	$(BIN)/python -m simulation.jobs.costs

drill-costs: $(VENV)/.stamp ## measure the same with real processes
	$(BIN)/python -m simulation.chaos.jobs.cost_drill

drill-jobs: $(VENV)/.stamp ## run 20,000 jobs through kills and outages, and list the dead and repeated ones
	$(BIN)/python -m simulation.chaos.jobs.drill $(ONE_SEED)

fuzz: $(VENV)/.stamp ## feed damaged input to all decoders for SECONDS (60), then run long property tests
	$(BIN)/python tests/fuzz/fuzz_decoders.py --seconds $(SECONDS)
	HYPOTHESIS_PROFILE=fuzz $(BIN)/python -m pytest -q -m hypothesis --timeout 1200

##@ Benchmarks

NAME = cluster.coord_only
# What the benchmarks in a folder need in addition to the development environment.
PACKAGES.celery := --group bench flask
PACKAGES.jobs := --group bench --group bench-jobs
PACKAGES.outbox := --group web-tests --editable '.[alerts,django,opentelemetry,sentry]'
PACKAGES.workers := --group bench
BENCH_PACKAGES = $(PACKAGES.$(basename $(NAME)))

bench: $(VENV)/.stamp ## run the benchmark NAME with OPTIONS; benchmarks/README.md lists the names
	$(if $(BENCH_PACKAGES),$(INSTALL) $(BENCH_PACKAGES))
	$(BIN)/python -m benchmarks.$(NAME) $(OPTIONS)

##@ Packages and generated files

wheel: $(VENV)/.stamp ## build the sdist, and the wheel from it, and check their contents
	$(BIN)/python .ci/check_wheel.py

image: ## build the container image with buildah, and check it; OFFLINE=1 needs no registry
	.ci/image

api: $(VENV)/.stamp ## update the list of public names, the stubs of blocking classes, and generated parts of the docs
	$(BIN)/python -m tests.house.test_public_api

proto: $(VENV)/.stamp ## generate the etcd gateway's messages from the .proto files
	$(BIN)/python .ci/build_proto.py

manifests: ## update the plain manifests for Kubernetes from the chart; needs helm
	cp deploy/prometheus/coord-alerts.yml $(CHART)/files/
	cd coord/server_setup/units && for unit in *; do cp "../../../deploy/systemd/$$unit" .; done
	helm template coord $(CHART) --namespace coord --skip-tests --set allowOpen=true > $(CHART)/../manifests.yaml

lock: ## update requirements-dev.lock to the newest versions
	@.ci/lock
