# The commands of this checkout; CONTRIBUTING.md explains them. Needs CPython 3.14, a C compiler and make.

PYTHON ?= python3.14
VENV := .venv
BIN := $(VENV)/bin
PIP := $(BIN)/python -m pip --quiet --disable-pip-version-check install --no-compile

# What the compiled modules are made of. Their C files are made on the way.
SOURCES := $(wildcard _ext/*.p[xy][dix] _ext/*/*.p[xy][dix] _ext/*/*/*.p[xy][dix] dynafast/testing/preload/*.c)
BENCH_SOURCES := $(wildcard bench/_ext/*.p[xy][dix])
SANITIZED := build/sanitize

# Many container images set this. Then each process that a test starts would compile every package again.
unexport PYTHONDONTWRITEBYTECODE

# Keeps what it compiles under build/, and so compiles only what has changed.
COMPILE := $(BIN)/python setup.py --quiet build_ext --inplace

# Prints a list of requirements of pyproject.toml, one per line, as pip reads them from a file.
REQUIREMENTS = $(BIN)/python -c 'import tomllib; \
    print(*tomllib.load(open("pyproject.toml", "rb"))$(1), sep="\n")'

.PHONY: build everything demo test test-slow test-alone test-real test-virtual test-bugs test-simulator test-reach first-runs test-client-python test-all lint client reference screenshot site sanitize soak mutants bench bench-sla bench-paper wheels clean
.DEFAULT_GOAL := build

# Everything for development. `make demo` and `make test` install and compile only what they need.
build: $(VENV)/test $(VENV)/bench $(VENV)/built-bench

# What all tests, the linters and the site need.
everything: build $(VENV)/libraries $(VENV)/dynalite/installed $(VENV)/lint $(VENV)/site
	@$(BIN)/python -m compileall -q -j 0 dynafast

# Compiling and fetching packages run side by side. Those of the tests come along, unless only the demo is asked for.
WITH_TESTS := $(filter-out demo site client,$(or $(MAKECMDGOALS),build))
$(VENV)/installed: pyproject.toml setup.py
	@$(PYTHON) dynafast/_python.py
	@echo 'Installing packages into $(VENV), and compiling.'
	@$(BIN)/python -m pip --version > /dev/null 2>&1 || $(PYTHON) -m venv --clear $(VENV)
	@$(call REQUIREMENTS,["build-system"]["requires"]) > $(VENV)/build-requires.txt
	@$(PIP) --requirement $(VENV)/build-requires.txt
	@DYNAFAST_BENCH=0 $(COMPILE) & compiling=$$!; \
	    DYNAFAST_PREBUILT=1 $(PIP) --no-build-isolation --editable '.[$(if $(WITH_TESTS),test,web)]'; \
	    installed=$$?; wait $$compiling && exit $$installed
	@touch $@ $(VENV)/built $(if $(WITH_TESTS),$(VENV)/test)

$(VENV)/built: $(VENV)/installed $(SOURCES)
	@if test ! -e $@ || test -n "$$(find $(SOURCES) -newer $@)"; then DYNAFAST_BENCH=0 $(COMPILE); fi
	@touch $@

$(VENV)/built-bench: $(VENV)/built $(BENCH_SOURCES)
	@$(COMPILE)
	@touch $@

# uWSGI's build changes its environment while its threads start compilers, which then fail at times.
$(VENV)/libraries: export CPUCOUNT = 1

# Each installs the extra of that name in pyproject.toml.
$(addprefix $(VENV)/,test bench libraries lint site): $(VENV)/%: $(VENV)/installed
	@$(call REQUIREMENTS,["project"]["optional-dependencies"]["$*"]) > $@-requires.txt
	@$(PIP) --requirement $@-requires.txt
	@touch $@

demo: $(VENV)/built
	@$(BIN)/dynafast demo

PYTEST := $(BIN)/python -m pytest --quiet --override-ini console_output_style=classic
# A file's tests stay together, since they may share a cluster. Many tests wait for real nodes, so it takes more
# workers than cores to keep two cores busy.
WORKERS := 3
test-real: WORKERS := 4
BY_FILE = --numprocesses $(WORKERS) --dist loadfile --no-loadscope-reorder
# Tests in virtual time share nothing, and never wait. In CI they may get little CPU time for many minutes.
BY_TEST := --numprocesses 2 --dist worksteal --override-ini faulthandler_timeout=3600
# Lists the slowest tests and the costliest files, which only CI needs.
COSTS := $(if $(CI),--durations 20)

# tests/suites.py says which tests are quick.
test: $(VENV)/built $(VENV)/test
	@$(PYTEST) $(BY_FILE) --suite quick $(COSTS)

# A peer of the DynamoDB gateway in tests and benchmarks. Needs Node.js and npm.
$(VENV)/dynalite/installed: $(VENV)/installed
	@npm install --silent --no-audit --no-fund --ignore-scripts --prefix $(VENV)/dynalite dynalite@4.0.0
	@touch $@

# The parts run in turn, since the tests that measure latency need the machine to themselves.
test-slow: test-alone
	@$(MAKE) --no-print-directory test-real test-virtual

test-alone: build
	@$(PYTEST) --suite alone $$(grep --recursive --files-with-matches --include='test_*.py' 'mark\.alone' tests)

test-real: build $(VENV)/libraries $(VENV)/dynalite/installed
	@$(PYTEST) $(BY_FILE) --suite real $(COSTS)

test-virtual: build
	@$(PYTEST) $(BY_TEST) --suite virtual $(COSTS)

# The tests that inject bugs into compiled code run on a copy, since the shipped modules have none.
WITH_BUGS := $(BIN)/python -m tests.bugs
test-bugs: $(VENV)/built $(VENV)/test
	@$(WITH_BUGS) -m pytest $(BY_TEST) --quiet --suite bugs $(COSTS)

# The simulator's fixed runs, without those that only repeat what others reach.
test-simulator: $(VENV)/built
	@$(BIN)/python -m tests.corpus check

# Scenarios get huge pages, as the simulator's own processes do. Other suites measure the heap of the usual allocator.
test-bugs: export PYTHONMALLOC ?= mimalloc
test-bugs: export MIMALLOC_ALLOW_LARGE_OS_PAGES ?= 1

# All fixed runs, which must also reach the places of the compiled bugs. The nightly workflow calls this.
test-reach: $(VENV)/built $(VENV)/test
	@$(WITH_BUGS) -m tests.corpus check --all

first-runs: $(VENV)/built $(VENV)/test
	@$(WITH_BUGS) -m tests.corpus renew

# The clients on the latest Python, which cannot run nodes.
test-client-python: $(VENV)/built $(VENV)/test
	@.ci/client-python

test-all: test
	@$(MAKE) --no-print-directory test-bugs test-slow

lint: build $(VENV)/lint
	$(BIN)/ruff check
	$(BIN)/ruff format --check
	$(BIN)/mypy
	PYTHONPATH=. $(BIN)/stubtest dynafast._ext bench._ext --allowlist tests/stubtest.allow
	PATH="$(CURDIR)/$(BIN):$$PATH" cython-lint --max-line-length 120 $(filter-out %.pyi %.c $(shell cat tests/cython-lint.allow),$(SOURCES) $(BENCH_SOURCES))
	$(BIN)/python -m pytest --quiet --suite lint

# The blocking client, from the asynchronous one.
client: $(VENV)/lint
	@$(BIN)/python packaging/unasync.py

# The pages that are generated from the code.
reference: build
	@$(BIN)/python docs/reference/write.py

screenshot: build
	@$(BIN)/python docs/screenshot.py

# The manual as a web site. A broken link fails.
site: $(VENV)/site
	@$(BIN)/python -m sphinx --quiet --fresh-env --write-all --fail-on-warning --conf-dir docs . build/site
	@echo build/site/index.html

# The tests of compiled modules, the Redis commands and the simulator, on a copy that is built for the address and
# undefined-behaviour sanitizers. Without them, a use of freed memory seldom shows. Needs redis-server.
# Python itself is not built for them, so their library must be loaded first, and Python's allocator must stand aside.
# pytest must not capture the descriptors: the report of a sanitizer that ends the process would be lost.
# Sanitized stack frames are several times as large as others, and so must the stack be.
SANITIZED_PYTHON = cd $(SANITIZED) && ulimit -s 32768 && \
    LD_PRELOAD="$$(gcc -print-file-name=libasan.so)" PYTHONMALLOC=malloc \
    ASAN_OPTIONS=detect_leaks=0:allocator_may_return_null=1 UBSAN_OPTIONS=halt_on_error=1:print_stacktrace=1 \
    PYTHONPATH="$$PWD" $(CURDIR)/$(BIN)/python
sanitize: build
	@rm -rf $(SANITIZED) && mkdir -p $(SANITIZED)
	@tar -cf - --exclude='*.so' --exclude='*.c' --exclude=__pycache__ \
	    LICENSE README.md pyproject.toml setup.py _ext dynafast tests | tar -xf - -C $(SANITIZED)
	cd $(SANITIZED) && DYNAFAST_SANITIZE=1 $(CURDIR)/$(BIN)/python setup.py --quiet build_ext --inplace
	$(SANITIZED_PYTHON) -m pytest --capture=sys tests/ext tests/client/test_link.py tests/client/test_results.py
	$(SANITIZED_PYTHON) -m pytest --capture=sys tests/core/test_redis*.py tests/redis/test_differential.py tests/redis/test_replies.py
	$(SANITIZED_PYTHON) -m dynafast sim --scenario all
	$(SANITIZED_PYTHON) -m dynafast sim --count 20 --ops 1000
	$(SANITIZED_PYTHON) -m dynafast sim --explore --count 4000

# Fresh seeds of the simulator for as long as one likes; those that fail are kept.
MINUTES ?= 10
soak: build
	@$(BIN)/dynafast sim --minutes $(MINUTES) --failures build/soak/failing-seeds.txt

# Which bugs of one line do the simulator's runs in CI find? MUTANTS="--help" lists the options.
MUTANTS ?=
mutants: $(VENV)/built $(VENV)/test
	@$(BIN)/python -m tests.mutants $(MUTANTS)

# Measures and regenerates the published results: 85 minutes on an idle machine, and over two hours more for churn.
# CHURN=mass-expiry leaves out the two long parts of churn, and QUICK=--quick takes minutes.
# Some benchmarks exit with status 1 if they miss a target. Their results are published all the same.
QUICK ?=
CHURN ?= expiring deleted mass-expiry
BENCH = $(BIN)/python -m bench
RESULTS = bench/results
# Takes the options of a full run, and gives those of this run.
SIZED = $(or $(QUICK),$(1))
bench: build $(VENV)/libraries $(VENV)/dynalite/installed
	-$(BENCH) peers $(call SIZED,--keys 3000000) $(addprefix --only ,dynafast kvrocks valkey etcd) --json $(RESULTS)/peers.json
	-$(BENCH) sustained $(call SIZED,--records 3000000 --seconds 90) --json $(RESULTS)/sustained.json
	-$(BENCH) account $(QUICK) --json $(RESULTS)/account.json
	-$(BENCH) floors $(QUICK) --json $(RESULTS)/floors.json
	-$(BENCH) breadth $(QUICK) --json $(RESULTS)/breadth.json
	-$(BENCH) shop $(QUICK) --json $(RESULTS)/shop.json
	-$(BENCH) failover --jobs 3 --json $(RESULTS)/failover.json
	-$(BENCH) maintenance $(call SIZED,--records 1000000) $(addprefix --only ,count expire crash replace large) --json $(RESULTS)/maintenance.json
	-for part in $(CHURN); do $(BENCH) churn $(QUICK) --part $$part --json $(RESULTS)/churn-$$part.json; done
	-$(BENCH) sla $(QUICK) --json $(RESULTS)/matrix.json
	-$(BENCH) sla $(QUICK) $(addprefix --only ,changes sick goodput) --json $(RESULTS)/sla.json
	-$(BENCH) regions $(QUICK) --json $(RESULTS)/regions.json
	-$(BENCH) counters $(QUICK) --json $(RESULTS)/counters.json
	-$(BENCH) client --rounds 41 --json $(RESULTS)/client.json
	-$(BENCH) dynamodb $(call SIZED,--rounds 3) --json $(RESULTS)/dynamodb.json
	-$(BENCH) feed $(QUICK) --no-instructions --json $(RESULTS)/feed.json
	-$(BENCH) copies --keys $(if $(QUICK),20000,1000000) --json $(RESULTS)/copies.json
	-$(BENCH) members $(QUICK) --json $(RESULTS)/members.json
	-$(BENCH) redis-import --json $(RESULTS)/import-redis.json
	-$(BENCH) dynamodb-files $(call SIZED,--items 200000) --json $(RESULTS)/import-dynamodb.json
	$(BENCH) report

bench-sla: build
	-$(BENCH) sla $(QUICK) --json $(RESULTS)/matrix.json
	$(BENCH) report

bench-paper: build
	for name in figure4 figure5 figure6 figure8 table2 versions background; do \
	    $(BENCH) paper $(QUICK) --only $$name --json $(RESULTS)/paper-$$name.json; \
	done
	$(BENCH) report

# A wheel in dist/, which is then installed without a compiler, and used.
wheels:
	@$(PYTHON) packaging/wheels.py

clean:
	rm -rf $(VENV) build dist *.egg-info
