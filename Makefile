# The commands of this repository. Each does its own set-up first; `make setup` does only that.
SHELL := /bin/bash
unexport VIRTUAL_ENV PYTHONPATH PYTHONHOME PYTHONSTARTUP PYTHONDONTWRITEBYTECODE
export PYTHONNOUSERSITE := 1
python := .venv/bin/python
# Arguments for pytest, such as a file: without any, everything runs.
PYTEST ?=
workers := --dist loadfile --no-loadscope-reorder --durations=10
# Tracing doubles the processor time of a test, so only `make test-all` measures the coverage.
coverage := --cov=wormfs.core --cov=wormfs.codec --cov-report=term:skip-covered --cov-fail-under=95

.PHONY: help setup demo demo-cluster test test-unit test-all check format sim fuzz bench bench-peers bench-scale bench-etcd proto clean

help:
	@echo 'make demo      a six-node cluster on this machine, shown working (3 minutes)'
	@echo 'make demo-cluster  the same on etcd: its metadata master is killed in the middle of a copy'
	@echo 'make test-unit  the unit tests that start no process (under 2 minutes)'
	@echo 'make test      the tests, with one short round of every promise (15 to 55 minutes)'
	@echo 'make test-all  all rounds of all tests (an hour or more)'
	@echo 'make check     ruff, mypy --strict, import-linter, stale stubs'
	@echo 'make docs      the manual as a site with search, in build/site'
	@echo 'make format    let ruff format and mend what it can'
	@echo 'make sim       simulated clusters under faults: a minute of new seeds (SIM="--seed N": one again)'
	@echo 'make sim-year  a simulated year of twelve hosted nodes, with cheats'
	@echo 'make storm     10,000 real faults against eight nodes under load (STORM="--seed N --faults N"; root)'
	@echo 'make damage    1,000 bit flips, zeroed sectors and truncations in the files of a server (FAULTS=N SEED=N; root)'
	@echo 'make storm-sick  one slow or silent disk, server or link at a time (STORM="FAULT ..."; root)'
	@echo 'make fuzz      send nonsense to the ports of a node for a minute (FUZZ="--seconds 3600"; root)'
	@echo 'make fuzz-parsers  libFuzzer on the parsers of the data threads (FUZZ="--seconds 3600"; clang); part of make fuzz'
	@echo 'make sanitize  the tests of the data threads with the address and UB sanitizers (SANITIZER=thread)'
	@echo 'make bench     figures, beside GlusterFS: bench-results/*.json (root)'
	@echo 'make bench-peers  three servers and two clients, beside GlusterFS, MooseFS and SeaweedFS (root)'
	@echo 'make bench-long  a million files, and an hour of changes with snapshots, on modelled spinning disks (root)'
	@echo 'make bench-costs  processor time, syncs, inodes and failover on three servers, beside MooseFS (root)'
	@echo 'make bench-library  reads through the Python library, beside a mount (root)'
	@echo 'make bench-trash    rm -rf with the trash on and off (root)'
	@echo 'make bench-page  how soon the web page of 30 nodes can be used (root)'
	@echo 'make bench-stay  200 upgrades and 200 kills of a mount under PostgreSQL, a build and fsx (root)'
	@echo 'make bench-mirror  first copy, lag and cost of a mirror over a long link, beside rsync (root)'
	@echo 'make bench-heal  how fast a wiped disk heals under load, beside GlusterFS and MooseFS (root)'
	@echo 'make bench-scale  costs as files, mounts, nodes and threads grow: JSON, tables, plots (root)'
	@echo 'make bench-etcd  metadata of many servers, beside JuiceFS on the same etcd members (root)'
	@echo 'make bench-s3  PUT, GET and LIST over S3, beside MinIO, Garage and SeaweedFS (root)'
	@echo 'make wheel     dist/wormfs-*.whl, for pip'
	@echo 'make deb       dist/wormfs_*.deb, for apt'
	@echo 'make image     the container image wormfs:VERSION, with docker or podman'
	@echo 'make test-release  the wheel in a new venv; upgrade from the last release and back (2 minutes)'
	@echo 'make test-kernels  the FUSE tests and the quick start on the kernels of Debian 12 and 13 (x86-64)'
	@echo 'make screenshots  pictures of the web page, into docs/screenshots (root)'
	@echo 'make test-deb  install, use and purge the Debian package, in namespaces (root)'
	@echo 'make test-life  one cluster from the package through ten years of events, on machines with systemd (root)'
	@echo 'make proto     generate the stubs in wormfs/rpc/v1 from proto/'
	@echo 'make setup     Debian packages, .venv, locked dependencies'
	@echo 'make clean     remove what the commands above made, .venv too'

setup:
	@scripts/setup.sh

demo: setup
	@$(python) scripts/demo.py $(DEMO)

demo-cluster: setup
	@$(python) scripts/demo.py --engine etcd $(DEMO)

.PHONY: setup-browser screenshots bench-page
setup-browser:
	@scripts/setup.sh --browser

screenshots: setup-browser
	@$(python) scripts/run_tests.py --limit 1200 -- tests/web/screenshots.py

bench-page: setup-browser
	@$(python) scripts/run_tests.py --limit 1200 -- -s tests/web/load_times.py

test-unit: setup
	@$(python) scripts/run_tests.py --limit 600 -- -n 5 $(workers) -m 'not process and not long' $(or $(PYTEST),tests/unit)

test: setup-browser
	@$(python) scripts/run_tests.py --limit 4200 -- -n 5 $(workers) $(PYTEST)

test-all:
	@scripts/setup.sh --all
	@$(if $(PYTEST),,WORMFS_TEST_RELEASE=0.3.0 $(MAKE) --no-print-directory test-release)
	@$(if $(PYTEST),,WORMFS_TEST_RELEASE=0.4.0 $(MAKE) --no-print-directory test-release)
	@$(if $(PYTEST),,WORMFS_TEST_RELEASE=0.5.0 $(MAKE) --no-print-directory test-release)
	@WORMFS_ROUNDS=all $(python) scripts/run_tests.py --limit 21600 -- -n 2 $(workers) $(or $(PYTEST),$(coverage))

check: setup
	@.venv/bin/ruff check
	@.venv/bin/ruff format --check
	@.venv/bin/mypy
	@.venv/bin/lint-imports --no-cache
	@scripts/make_stubs.sh --check

.PHONY: docs
docs: setup
	@.venv/bin/mkdocs build

format: setup
	@.venv/bin/ruff check --fix
	@.venv/bin/ruff format

.PHONY: sim-year
sim-year: setup
	@PYTHONHASHSEED=0 $(python) -m wormfs.sim.year $(SIM)

sim: setup
	@$(python) -m wormfs.sim $(SIM)

.PHONY: storm storm-sick bench-heal bench-stay bench-mirror bench-costs bench-library bench-trash
storm: setup
	@$(python) -m tests.storm $(STORM)

.PHONY: damage
damage: setup
	@WORMFS_ROUNDS=$(or $(FAULTS),1000) WORMFS_SEED=$(or $(SEED),0) $(python) scripts/run_tests.py --limit 14400 -- -s tests/damage $(PYTEST)

storm-sick: setup
	@$(python) -m tests.storm.sick $(STORM)

.PHONY: fuzz-parsers sanitize
fuzz: setup
	@$(python) -m tests.security.fuzz $(FUZZ)
	@if command -v clang >/dev/null; then $(MAKE) --no-print-directory fuzz-parsers; \
	else echo 'the parsers in C were not fuzzed: apt-get install clang libclang-rt-dev'; fi

fuzz-parsers:
	@tests/security/parsers/run.sh $$(sed -nE 's/.*--seconds[ =]([0-9]+).*/\1/p' <<<'$(FUZZ)')

sanitize: setup
	@scripts/sanitize.sh $(or $(SANITIZER),address) $(PYTEST)

bench: setup
	@$(python) -m benches.run $(BENCH)

bench-peers: setup
	@$(python) -m benches.peers $(BENCH)

.PHONY: bench-long
bench-long: setup
	@$(python) -m benches.endurance $(BENCH)

bench-costs: setup
	@$(python) -m benches.peers.costs

bench-library: setup
	@$(python) -m benches.peers.library

bench-trash: setup
	@$(python) -m benches.peers.trash $(BENCH)

bench-heal: setup
	@$(python) -m benches.heal $(BENCH)

bench-stay: setup
	@$(python) -m benches.stay $(BENCH)

bench-mirror: setup
	@$(python) -m benches.mirror $(BENCH)

bench-scale: setup
	@$(python) -m benches.scale $(BENCH)

.PHONY: bench-s3
bench-s3: setup
	@$(python) -m benches.s3 $(BENCH)

bench-etcd: setup
	@$(python) -m benches.etcd $(BENCH)

proto: setup
	@scripts/make_stubs.sh

.PHONY: wheel deb image test-release test-deb
wheel: setup
	@packaging/build_wheel.sh

deb: setup
	@packaging/deb/build.sh

image:
	@packaging/container/build.sh $(IMAGE)

test-deb: deb
	@packaging/deb/try.sh

.PHONY: test-life
test-life: deb
	@$(python) -m tests.life
	@$(python) -m tests.life.power_cuts
	@$(python) -m tests.life.upgrades
	@$(python) -m tests.life.tutorials

test-release: setup
	@packaging/install_releases.sh
	@$(python) scripts/run_tests.py --limit 1200 -- -n 3 --dist loadgroup -rfEsPR tests/release/test_*.py

KERNELS ?= bookworm trixie
two_mounts := tests/cluster/test_two_mounts.py
coherence := tests/fuse/test_mappings.py $(two_mounts) -k '(mappings and not (sqlite or close or munmap)) or seen or sees'
.PHONY: test-kernels test-old-kernel
test-kernels: setup
	@$(python) -m compileall -q wormfs fuse_client  # else each guest would
	@failed=0; for release in $(KERNELS); do \
	  tests/kernels/run.sh $$release $(python) -m pytest $(or $(PYTEST),tests/fuse $(two_mounts)) || failed=1; \
	  $(if $(PYTEST),,tests/kernels/run.sh $$release tests/kernels/quick_start.sh || failed=1;) \
	done; exit $$failed

test-old-kernel:
ifeq ($(shell uname -m),x86_64)
	@WORMFS_KERNEL_LIMIT=900 $(MAKE) --no-print-directory test-kernels KERNELS=bookworm PYTEST="$(coherence)"
else
	@echo 'not tested on Linux 6.1: user-mode Linux needs an x86-64 machine'
endif

clean:
	@rm -rf .venv .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache .coverage* build dist bench-results *.egg-info fuse_client/native/*.so* wormfs/*/*.so*
	@find . -name __pycache__ -type d -prune -exec rm -rf {} +
