# make run: a standalone server on 127.0.0.1:2181, data in ./zkd-data (ZKD_PORT, ZKD_DATA).
# make quick: a verdict in two minutes. make test: the whole test suite. All set up what they need.
SHELL := /bin/bash
ifndef PYTHON
# The distribution's Python, if it will do, before others: it is built for speed
# (docs/development/building.md).
PYTHON := $(shell for p in /usr/bin/python3 python3 python3.14 python3.13 python3.12 python3.11; do \
    $$p -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && echo $$p && break; done)
endif
ifneq ($(shell $(PYTHON) -c 'import sys; print(sys.version_info >= (3, 11))' 2>/dev/null),True)
$(error zkd needs Python 3.11 or later. To name one: make PYTHON=/path/to/python3.11)
endif
VENV := .venv
BIN := $(VENV)/bin
ZKD_PORT ?= 2181
ZKD_DATA ?= zkd-data
PYTEST_ARGS ?=
SEEDS ?= 40000-59999
JOBS ?= $(shell nproc)
TEST_JOBS ?= $(shell expr $(JOBS) + 1)  # tests wait more than they compute
# zkd's extra of that name, and what kazoo needs for it. Both are built, against libkrb5-dev.
KERBEROS := gssapi kerberos
KERBEROS_PACKAGES := gcc libkrb5-dev
# The library of plugins/zkd-auth-ldap. It is built too.
LDAP := python-ldap
LDAP_PACKAGES := gcc libldap2-dev libsasl2-dev
# What tests need of Debian: Apache ZooKeeper, the C client's library, Node.js, systemd, a wall clock
# that jumps, curl, a Kerberos realm, an LDAP server, a browser, programs for backups, tools for Java
# and Go, and tools for network namespaces and disks.
SYSTEM_PACKAGES := gcc zookeeper libzookeeper-mt-dev libssl-dev npm procps systemd faketime curl \
    prometheus krb5-kdc krb5-admin-server krb5-user chromium restic rclone maven \
    default-jdk-headless golang-go slapd iproute2 e2fsprogs
# This file exists when the cache has the jars that these sources name. All checkouts share it.
DOWNLOADED := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/zkd/downloaded-$(firstword $(shell cat \
    tests/downloads.py tests/compatibility/clients/builds.py tests/harness/apache.py \
    tests/compatibility/applications/kafka/cluster.py 2>/dev/null | cksum))

PIP = $(BIN)/python -m pip install --quiet --disable-pip-version-check -c constraints.txt

COMPILED := $(shell $(PYTHON) hatch_build.py --list)

# $(call outdated,FILE,SOURCES): a shell condition, true if FILE is missing or older than a source.
outdated = { [ ! -e $(1) ] || [ -n "$$(find $(2) -newer $(1))" ]; }

.PHONY: announce quick access logins applications clients run test compile check docs bench chaos crashes soak overload simulation large moments backups crowds apache-folders ensembles elections spark regions repetitions runbooks alerts log-shipping console console-screenshots console-libraries differential configurations kazoo published-tests fuzz installs pythons deb packages secured-pages system downloads setup clean

run: $(VENV)/.run $(VENV)/.compiled
	exec $(BIN)/zkd serve --set clientPort=$(ZKD_PORT) --set clientPortAddress=127.0.0.1 \
	    --set dataDir=$(ZKD_DATA)

# No Debian package, no compiler and no root. The choice of tests: docs/development/tests.md.
quick: $(VENV)/.dev
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	@$(BIN)/python -m compileall -q -j $(JOBS) zkd plugins
	$(BIN)/python -m pytest -q -n $(JOBS) --dist loadfile --no-loadscope-reorder \
	    -m 'not (slow or heavy or apache or skipif)' \
	    tests/compatibility/contract tests/integration/requests/test_smoke.py \
	    $(wildcard tests/project/test_*.py) tests/unit $(PYTEST_ARGS)

# What `make test` is about to install, and how long each step takes.
announce:
	@echo "make test, with the times on two cores:"
	@missing=$$(./.ci/system-packages --missing \
	    $(sort $(SYSTEM_PACKAGES) $(KERBEROS_PACKAGES) $(LDAP_PACKAGES))); \
	    [ -z "$$missing" ] || echo "- installs Debian packages with apt-get, as root: $$missing"
	@! $(call outdated,$(VENV)/.kerberos,pyproject.toml constraints.txt) && [ -e $(VENV)/.ldap ] || \
	    echo "- installs Python packages into $(VENV): 1 to 2 minutes"
	@[ "$$ZKD_COMPILE" = 0 ] || ! $(call outdated,$(VENV)/.compiled,hatch_build.py $(COMPILED)) || \
	    echo "- compiles the modules that serve requests: about 3 minutes"
	@[ -e $(DOWNLOADED) ] || \
	    echo "- downloads jars and Go modules into $(dir $(DOWNLOADED)): 1 to 2 minutes"
	@echo "- runs the tests: about 28 minutes (make quick: 2 minutes)"

test: announce $(VENV)/.ldap $(VENV)/.compiled system
	@[ -e $(DOWNLOADED) ] || { $(BIN)/python -m tests.downloads && touch $(DOWNLOADED); } || \
	    echo "the tests that need this download will try it again"
	@$(BIN)/python -m compileall -q -j $(JOBS) zkd plugins tests  # hundreds of servers start faster
	$(BIN)/python -m pytest -n $(TEST_JOBS) --dist loadfile --no-loadscope-reorder $(PYTEST_ARGS)

check: $(VENV)/.kerberos
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy zkd $(wildcard plugins/*)

# The manual as a site, in build/docs. A broken link or anchor fails: docs/development/building.md.
docs: $(VENV)/.docs $(VENV)/.dev
	@./.ci/system-packages chromium
	@rm -rf build/docs build/doctrees
	$(BIN)/python -m sphinx -q -W --keep-going -c docs -d build/doctrees . build/docs
	@cp build/docs/README.html build/docs/index.html
	@echo "open build/docs/index.html in a browser"
	$(BIN)/python -m pytest -m slow tests/project/test_search.py

# Installed as users do it, on fresh Debians, with and without a compiler.
installs: $(VENV)/.dev
	@./.ci/system-packages debootstrap git
	$(BIN)/python -m tests.project.installs.run $(INSTALLS_ARGS)

# Installed by pip into conda-forge's Pythons and Debian's, and used there. Needs micromamba and root.
CONDA_PYTHONS ?= 3.11 3.12 3.13 3.14
DEBIANS ?= bookworm trixie
pythons: $(VENV)/.dev $(CONDA_PYTHONS:%=$(VENV)/conda-%/bin/python)
	@./.ci/system-packages git openssl $(if $(DEBIANS),debootstrap)
	$(BIN)/python -m tests.project.installs.pythons $(filter %/bin/python,$^) $(DEBIANS:%=--debian %) \
	    $(PYTHONS_ARGS)

$(VENV)/conda-%/bin/python:
	micromamba create -q -y -p $(abspath $(VENV))/conda-$* -c conda-forge python=$*

# The Debian package, in dist/: docs/install.md.
deb:
	@./.ci/system-packages build-essential debhelper python3-dev python3-venv
	conf/debian/build dist

# The Debian package, the playbook, the image and the manifest for Kubernetes, each tried as root.
packages: $(VENV)/.dev
	@./.ci/system-packages build-essential debhelper python3-dev python3-venv python3-apt systemd \
	    procps iproute2 ansible-core buildah debootstrap lintian
	$(BIN)/python -m pytest -m slow tests/project/installs --ignore tests/project/installs/test_secured_pages.py \
	    $(PYTEST_ARGS)

# docs/secure-ensemble.md and the pages on ensembles, backup and migration, typed with the package.
secured-pages: $(VENV)/.dev system
	@./.ci/system-packages build-essential debhelper python3-dev python3-venv iproute2 openssh-client
	$(BIN)/python -m pytest -m slow tests/project/installs/test_secured_pages.py $(PYTEST_ARGS)

# Compares zkd with Apache ZooKeeper under load: docs/development/performance.md.
bench: $(VENV)/.dev $(VENV)/.compiled system
	$(BIN)/python -m tests.performance.bench.run $(BENCH_ARGS)

# Kafka, Solr, HBase and others under faults, on both servers: docs/development/applications.md.
applications: $(VENV)/.dev $(VENV)/.compiled system
	@tests/compatibility/applications/patroni/install-postgresql
	$(BIN)/python -m tests.compatibility.applications $(APPLICATIONS)

# All clients on zkd and on Apache ZooKeeper, and Curator on ensembles of both.
clients: $(VENV)/.dev $(VENV)/.compiled system
	CLIENT_TESTS_SERVERS=zkd,apache39 $(BIN)/python -m pytest -m 'slow or not slow' \
	    $(wildcard tests/compatibility/clients/test_*.py) $(PYTEST_ARGS)

# Further seeds and variants of tests of `make test` that no other target runs.
repetitions: $(VENV)/.dev $(VENV)/.compiled system
	ZKD_WRITER_PAUSE_S=0 $(BIN)/python -m pytest -m slow tests/faults/chaos tests/faults/simulation tests/unit \
	    --ignore tests/unit/ops/archive/test_restore_model.py \
	    tests/integration/replication/test_apache_peers.py tests/integration/commands/test_checks_by_root.py \
	    tests/integration/commands/test_config_check.py \
	    tests/integration/replication/test_duplicate_id.py tests/integration/commands/test_ensemble_changes.py \
	    tests/integration/replication/test_ensemble_disk_full.py tests/integration/replication/test_ensemble_roles.py \
	    tests/integration/requests/test_pipelined_requests.py tests/integration/commands/test_subtree.py \
	    tests/integration/processes/test_sample_configurations.py tests/compatibility/applications/test_kafka.py \
	    tests/performance/bench tests/compatibility/conformance tests/performance/elections tests/faults/fuzz \
	    $(PYTEST_ARGS)

# Random faults on random ensembles, one seed after the other: docs/development/chaos.md. Needs root.
MINUTES ?= 10
SEED ?= 100
chaos: $(VENV)/.dev $(VENV)/.compiled system
	@$(BIN)/python -m compileall -q -j $(JOBS) zkd plugins  # as installed; restarts are faster
	$(BIN)/python -m tests.faults.nemesis --minutes $(MINUTES) --seed $(SEED) $(NEMESIS_ARGS)

# Every kind of crash of a standalone server, fifty times each: docs/development/chaos.md.
crashes: $(VENV)/.dev $(VENV)/.compiled
	$(BIN)/python -m tests.faults.chaos.run $(CHAOS_ARGS)

# Three secured members under steady load with churn, and what grows: docs/development/chaos.md.
soak: MINUTES = 120
soak: $(VENV)/.dev $(VENV)/.compiled
	$(BIN)/python -m tests.faults.soak --minutes $(MINUTES) $(SOAK_ARGS)

# Three members under more load than they can serve: docs/development/overload.md.
overload: $(VENV)/.dev $(VENV)/.compiled
	@./.ci/system-packages gcc libssl-dev
	@$(BIN)/python -m compileall -q -j $(JOBS) zkd plugins  # as installed; restarts are faster
	$(BIN)/python -m tests.faults.overload $(OVERLOAD_ARGS)

# Every HTTP route for every caller, and strangers at every port: docs/security.md.
access: $(VENV)/.dev $(VENV)/.compiled
	$(BIN)/python -m pytest -m 'slow or not slow' tests/integration/security/test_every_route.py \
	    tests/integration/security/test_security_grade.py $(PYTEST_ARGS)

# Logins by LDAP and OIDC on ensembles, and 1,000 clients while the directory hangs.
logins: $(VENV)/.ldap $(VENV)/.compiled system $(VENV)/current-ldap
	@./.ci/system-packages samba samba-ad-dc samba-ad-provision
	ZKD_CURRENT_LDAP=$(abspath $(VENV))/current-ldap \
	    $(BIN)/python -m pytest -m 'slow or not slow' -s tests/integration/logins $(PYTEST_ARGS)

# python-ldap with a current libldap. Needs micromamba.
$(VENV)/current-ldap: | $(VENV)/.dev
	micromamba create -q -y -p $(abspath $@) -c conda-forge python-ldap \
	    python=$$($(BIN)/python -c 'import sys; print("%d.%d" % sys.version_info[:2])')

# The Zab core under faults, each seed a life of an ensemble: docs/development/zab.md.
simulation: $(VENV)/.dev
	$(BIN)/python -m tests.faults.simulation --seeds $(SEEDS) --jobs $(JOBS)
	$(BIN)/python -m tests.faults.simulation.earlier_core

# A directory with a million children: filled, listed, emptied. A start with ten million znodes.
large: $(VENV)/.dev $(VENV)/.compiled
	$(BIN)/python -m pytest -m slow -s tests/integration/requests/test_large_directory.py \
	    tests/integration/storage/test_large_tree.py

# Restores to many random zxids under load, of the tree and of subtrees, against a model.
moments: $(VENV)/.dev $(VENV)/.compiled
	$(BIN)/python -m pytest -m slow -s tests/unit/ops/archive/test_restore_model.py
	$(BIN)/python -m pytest -m slow tests/integration/backups/test_deleted_data.py \
	    tests/integration/backups/test_restore_fencing.py \
	    tests/integration/backups/test_restore_moments.py

# The commands of docs/backup.md with restic and rclone: Debian's, and current ones in CURRENT/bin.
# Those are installed if micromamba is there. To use your own: make backups CURRENT=/usr/local
CURRENT ?= $(VENV)/current
backups: $(VENV)/.dev $(VENV)/.compiled system
	@[ -d $(CURRENT)/bin ] || ! command -v micromamba >/dev/null || \
	    micromamba create -q -y -p $(abspath $(CURRENT)) -c conda-forge 'restic>=0.17' 'rclone>=1.65'
	ZKD_CURRENT=$(abspath $(CURRENT))/bin $(BIN)/python -m pytest -m 'slow or not slow' -s \
	    tests/integration/backups/test_backup_programs.py $(PYTEST_ARGS)

# 10,000 clients that come back at once, and a million watches.
crowds: $(VENV)/.dev $(VENV)/.compiled
	$(BIN)/python -m pytest -m slow -s tests/integration/requests/test_many_clients.py

# zkd import and export with Apache ZooKeeper 3.9.5 and 3.8.0.
apache-folders: $(VENV)/.dev $(VENV)/.compiled system
	$(BIN)/python -m pytest -m 'slow or not slow' -s tests/integration/backups/test_apache_folders.py

# Ensembles of zkd and Apache ZooKeeper in every role, every way back, over broken networks.
ensembles: $(VENV)/.dev $(VENV)/.compiled system
	ZKD_LOAD_PACE_S=0.02 ZKD_WRITER_PAUSE_S=0 \
	    $(BIN)/python -m pytest -m 'slow or not slow' tests/integration/ensembles \
	    tests/integration/replication/test_ensemble_apache.py tests/integration/requests/test_tenants.py \
	    tests/integration/commands/test_diagnosis.py tests/faults/nemesis/test_nemesis.py $(PYTEST_ARGS)

# A region behind a line of 200 ms and 20 Mbit/s, with zkd and with Apache ZooKeeper. Needs root.
regions: $(VENV)/.dev $(VENV)/.compiled system
	$(BIN)/python -m tests.performance.regions $(REGIONS_ARGS)

# What writing clients notice of 100 elections, beside Apache ZooKeeper: docs/development/tests.md.
elections: $(VENV)/.dev $(VENV)/.compiled system
	@$(BIN)/python -m compileall -q -j $(JOBS) zkd plugins  # as installed; restarts are faster
	$(BIN)/python -m tests.performance.elections $(ELECTIONS_ARGS)

# Spark's standalone master through elections: docs/development/applications.md.
spark: $(VENV)/.dev $(VENV)/.compiled system
	$(BIN)/python -m pytest -m slow tests/compatibility/applications/test_spark.py $(PYTEST_ARGS)

# Every command of docs/runbooks, typed on servers in the state that the page is about.
runbooks: $(VENV)/.dev $(VENV)/.compiled system
	$(BIN)/python -m pytest -m slow tests/project/systemd

# Every alert, provoked on real servers with a real Prometheus and Alertmanager: docs/monitoring.md.
alerts: $(VENV)/.dev $(VENV)/.compiled system
	@./.ci/system-packages prometheus-alertmanager
	$(BIN)/python -m pytest -m slow tests/integration/alerts/test_alerts.py
	$(BIN)/python -m tests.integration.alerts.run $(ALERTS_ARGS)

# The sample for rsyslog, with a real rsyslog and a real server's log: docs/logs.md.
log-shipping: $(VENV)/.dev
	@./.ci/system-packages rsyslog rsyslog-elasticsearch
	$(BIN)/python -m pytest -m slow tests/integration/monitoring/test_log_shipping.py

# The console in Chromium, also with a million children: docs/console.md.
console: $(VENV)/.dev $(VENV)/.compiled system
	$(BIN)/python -m pytest -m 'slow or not slow' -s tests/integration/console

# Each page of the console under load, in build/console.
console-screenshots: $(VENV)/.dev $(VENV)/.compiled system
	$(BIN)/python -m tests.integration.console.screenshots build/console

# The console's libraries, after a change of tests/integration/console/node/package.json.
console-libraries: $(VENV)/.dev system
	$(BIN)/python -m tests.integration.console.libraries

# 100,000 random requests to zkd and to Apache ZooKeeper, every reply compared:
# docs/development/conformance.md.
differential: $(VENV)/.dev $(VENV)/.compiled system
	$(BIN)/python -m tests.compatibility.conformance.differential $(DIFFERENTIAL_ARGS)
	$(BIN)/python -m tests.compatibility.conformance.reconfigs $(RECONFIGS_ARGS)

# zoo.cfg files read by zkd and by Apache ZooKeeper's parser: docs/development/conformance.md.
configurations: $(VENV)/.dev system
	$(BIN)/python -m tests.compatibility.conformance.configurations $(CONFIGURATIONS)

# kazoo's own integration tests against zkd: docs/development/conformance.md.
kazoo: $(VENV)/.dev $(VENV)/.compiled system
	$(BIN)/python -m tests.compatibility.conformance.kazoo_suite $(KAZOO_ARGS)

# The tests that Apache ZooKeeper and Curator publish, against zkd: docs/development/published-tests.md.
published-tests: $(VENV)/.dev $(VENV)/.compiled system
	$(BIN)/python -m tests.compatibility.clients.published $(PUBLISHED_TESTS)

# Changed inputs for all ports and parsers: docs/development/conformance.md.
fuzz: $(VENV)/.dev
	$(BIN)/python -m tests.faults.fuzz $(FUZZ_ARGS)

setup: $(VENV)/.ldap $(VENV)/.compiled downloads

# The jars of the tests and their Java and Go programs, in ~/.cache/zkd.
downloads: $(VENV)/.dev system
	$(BIN)/python -m tests.downloads
	@touch $(DOWNLOADED)

# The modules that serve requests as machine code, after a change: docs/development/building.md.
compile: $(VENV)/.compiled

# Without a compiler zkd stays plain Python, until `make` finds one (status 3 of hatch_build.py).
$(VENV)/.compiled: hatch_build.py $(COMPILED) | $(VENV)/.run $(VENV)/.headers
	@$(BIN)/python hatch_build.py && touch $@ || [ $$? = 3 ]

$(VENV)/bin/python:
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || ./.ci/system-packages python3-venv
	$(PYTHON) -m venv $(VENV)

$(VENV)/.run: pyproject.toml constraints.txt | $(VENV)/bin/python
	@echo "installing what zkd needs into $(VENV): less than a minute"
	@$(BIN)/python -m pip uninstall --quiet --yes zkd 2>/dev/null  # zkd-server's name before 0.2
	$(PIP) -e '.[compile]'
	@touch $@

$(VENV)/.headers: | $(VENV)/bin/python
	@$(BIN)/python -c 'import os, sysconfig as s; os.stat(s.get_paths()["include"] + "/Python.h")' \
	    2>/dev/null || ./.ci/system-packages python3-dev
	@touch $@

$(VENV)/.dev: $(VENV)/.run
	@echo "installing what the tests need into $(VENV): about a minute"
	$(PIP) -e '.[compile,dev]'
	@touch $@

$(VENV)/.docs: $(VENV)/.run
	$(PIP) -e '.[compile,docs]'
	@touch $@

# Built for tests alone, so not for speed: that would take three times as long.
$(VENV)/.kerberos: $(VENV)/.dev | $(VENV)/.headers
	@./.ci/system-packages $(KERBEROS_PACKAGES)
	CFLAGS='-O0 -g0' $(PIP) $(KERBEROS) || echo "Kerberos cannot be built here: its tests are skipped"
	@touch $@

# After the Kerberos modules, so that `make -j` does not run pip twice at once.
$(VENV)/.ldap: $(VENV)/.kerberos
	@./.ci/system-packages $(LDAP_PACKAGES)
	CFLAGS='-O0 -g0' $(PIP) $(LDAP) || echo "python-ldap cannot be built here: its tests will fail"
	@touch $@

system:
	@./.ci/system-packages $(SYSTEM_PACKAGES)

clean:
	find zkd zkd__mypyc*.so -name '*.so' -delete
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .hypothesis
