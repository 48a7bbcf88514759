# `make` lists the targets. Each target sets up what it needs.
SHELL := /bin/bash
ifndef PYTHON
# First the version that all of the tests' libraries support (docs/development/building.md). Its real
# path, because tests run it as other users, who cannot follow a link in a home directory.
PYTHON := $(shell for p in python$$(cat .python-version) python3 python3.15; do $$p -c \
    'import os, sys; sys.version_info < (3, 14) and sys.exit(1); print(os.path.realpath(sys.executable))' \
    2>/dev/null && break; done)
endif
ifneq ($(shell $(PYTHON) -c 'import sys; print(sys.version_info >= (3, 14))' 2>/dev/null),True)
$(error zkd needs Python 3.14 or later. To name one: make PYTHON=/path/to/python3.14)
endif
# Without cached bytecode, each of pytest's workers spends half a minute on collection.
unexport PYTHONDONTWRITEBYTECODE
VENV := .venv
BIN := $(VENV)/bin
ZKD_PORT ?= 2181
ZKD_DATA ?= zkd-data
# Only the command line sets these two: the environment may use such names for other purposes.
NAME :=
ARGS :=
JOBS ?= $(shell nproc)
TEST_JOBS ?= $(shell expr $(JOBS) + 2)  # tests wait more than they compute
# zkd's extra of that name, and what kazoo needs for it. Both are built, against libkrb5-dev.
KERBEROS := gssapi kerberos
KERBEROS_PACKAGES := gcc libkrb5-dev
# The library of plugins/zkd-auth-ldap. It is built too.
LDAP := python-ldap
LDAP_PACKAGES := gcc libldap2-dev libsasl2-dev
SYSTEM_PACKAGES = $(shell $(PYTHON) -m tests.needs)
# This file exists when the cache has the jars that these sources name. All checkouts share it.
DOWNLOADED := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/zkd/downloaded-$(firstword $(shell cat \
    tests/downloads.py tests/compatibility/clients/builds.py tests/harness/apache.py \
    tests/compatibility/applications/kafka/cluster.py 2>/dev/null | cksum))

BIOME_VERSION := 2.6.13
BIOME := $(VENV)/.biome-$(BIOME_VERSION)

# The build hook does nothing for an editable installation, but pip would install a second mypy for it.
PIP = HATCH_BUILD_NO_HOOKS=true $(BIN)/python -m pip install --quiet --disable-pip-version-check \
    -c constraints.txt

VERSION = $(shell sed -n 's/^__version__ = "\(.*\)"$$/\1/p' zkd/__init__.py)
COMPILED := $(shell $(PYTHON) hatch_build.py --list)

# $(call outdated,FILE,SOURCES): a shell condition, true if FILE is missing or older than a source.
outdated = { [ ! -e $(1) ] || [ -n "$$(find $(2) -newer $(1))" ]; }
UNCOMPILED = $(call outdated,$(VENV)/.compiled,hatch_build.py $(COMPILED))
# $(call compile,OPTION): zkd may stay plain Python (status 3); then the next `make` asks again.
compile = rm -f $(VENV)/.compiled; \
    $(BIN)/python hatch_build.py $(1) && touch $(VENV)/.compiled || [ $$? = 3 ]
ifeq ($(ZKD_COMPILE),0)
UNCOMPILED = true
.PHONY: $(VENV)/.compiled
endif
# The tests' first set-up includes compiling. After an edit they run as plain Python, until
# `make compile`.
COMPILE_ONCE := $(if $(filter 0,$(ZKD_COMPILE)),compile,$(if $(wildcard $(VENV)/.compiled),,compile))
FOR_TESTS := $(COMPILE_ONCE) $(VENV)/.ldap system bytecode

.PHONY: help run quick check test test-rest suite release bench docs dist wheels deb setup compile clean
.PHONY: announce system downloads bytecode site

help:  ## this list
	@sed -nE 's/^([a-z-]+):.*## (.*)/\1 \2/p' Makefile | \
	    while read -r target text; do printf 'make %-9s %s\n' "$$target" "$$text"; done
	@echo "ARGS='...' passes arguments to quick, test, test-rest, suite and bench."

run: $(VENV)/.run  ## a standalone server on 127.0.0.1:2181, with data in ./zkd-data (ZKD_PORT, ZKD_DATA)
	@! $(UNCOMPILED) || { $(call compile,--no-wait); }
	exec $(BIN)/zkd serve --set clientPort=$(ZKD_PORT) --set clientPortAddress=127.0.0.1 \
	    --set dataDir=$(ZKD_DATA)

quick: $(VENV)/.dev  ## for each edit: ruff and the unit tests
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	@$(BIN)/python -m compileall -q -j $(JOBS) zkd plugins
	$(BIN)/python -m pytest -q --tier=quick -n $(JOBS) $(ARGS) $(PYTEST_ARGS)

check: $(VENV)/.kerberos $(BIOME)  ## ruff and mypy; Biome for the console's JavaScript
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/biome check --error-on-warnings
	$(BIN)/mypy zkd $(wildcard plugins/*)

test: announce $(VENV)/.dev $(COMPILE_ONCE) bytecode  ## for each change: also the tests on real servers; needs no root
	$(BIN)/python -m pytest --tier=test -n $(TEST_JOBS) $(ARGS) $(PYTEST_ARGS)

# At its end, the checkout's owner gets the files that root has made there.
test-rest: $(FOR_TESTS)  ## the tests that need root, Java or other programs; installs Debian packages
	@[ -e $(DOWNLOADED) ] || { $(BIN)/python -m tests.downloads && touch $(DOWNLOADED); } || \
	    echo "the tests that need this download will try it again"
	trap 'chown -R --from=root --reference=Makefile .' EXIT; \
	    $(BIN)/python -m pytest --tier=rest -n $(TEST_JOBS) $(ARGS) $(PYTEST_ARGS)

# The program sets up the rest itself, after it has checked the names and the commit.
release: $(VENV)/.dev  ## for each release: CI and the suites that are due, or those in NAME='...'; one verdict
	exec $(BIN)/python -m tests.release $(NAME)

suite: $(if $(NAME),$(FOR_TESTS))  ## lists the suites; with NAME=..., runs one and records nothing
	@exec $(if $(NAME),$(BIN)/python,$(PYTHON)) -m tests.suites $(if $(NAME),'$(NAME)' $(ARGS))

bench: $(VENV)/.dev $(VENV)/.compiled system  ## compares zkd with Apache ZooKeeper under load
	$(BIN)/python -m tests.performance.bench.run $(ARGS) $(BENCH_ARGS)

docs: site $(VENV)/.dev  ## the manual as a site, in build/docs; a broken link fails
	@./.ci/system-packages chromium
	$(BIN)/python -m pytest --tier=all tests/project/test_search.py

# A chart's package is a plain archive, so this target does not need Helm. The checksums omit other
# releases' files.
dist: wheels deb  ## all files of a release, with checksums, in dist/
	tar --create --gzip --dereference --exclude=__pycache__ --sort=name --owner=0 --group=0 \
	    --file dist/zkd-$(VERSION).tgz --directory conf/helm zkd
	cd dist && sha256sum zkd*[-_]$(VERSION)[-.]* > SHA256SUMS

# zkd's wheel is built from the checkout, so it takes the compiled modules. auditwheel chooses the
# manylinux tag by the symbols that they use.
wheels: $(VENV)/.dist $(VENV)/.compiled  ## the sdists and wheels of zkd and of the login plugins, in dist/
	@! $(UNCOMPILED) || { echo "the wheel needs the compiled modules" >&2; exit 1; }
	@rm -rf build/dist dist/zkd_server-* dist/zkd_auth_*
	$(BIN)/python -m build --quiet --sdist --wheel --outdir build/dist
	$(BIN)/auditwheel repair --patcher none --wheel-dir dist build/dist/*.whl
	@mv build/dist/*.tar.gz dist && rm -r build/dist
	for plugin in plugins/zkd-auth-*; do $(BIN)/python -m build --quiet --outdir dist $$plugin || exit; done

deb:  ## the Debian package, in dist/
	@./.ci/system-packages build-essential debhelper libkrb5-dev
	PYTHON=$(PYTHON) conf/debian/build dist

setup: $(VENV)/.ldap $(VENV)/.compiled downloads  ## installs, compiles and downloads all that `make test` and `make test-rest` need

compile: $(VENV)/.compiled  ## compiles the modules that serve requests; after an edit, tests run as plain Python until then

clean:  ## removes .venv, the compiled modules and the caches
	@$(PYTHON) hatch_build.py --stop
	rm -f zkd__mypyc*.so
	find zkd -name '*.so' -delete
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .hypothesis

# ---- The steps of the set-up

# What `make test` is about to do, and how long each step takes.
announce:
	@echo "make test, with the times on two cores:"
	@! $(call outdated,$(VENV)/.dev,pyproject.toml constraints.txt) || \
	    echo "- installs Python packages into $(VENV): 1 to 2 minutes"
	@[ "$$ZKD_COMPILE" = 0 ] || [ -z "$(COMPILE_ONCE)" ] || ! $(UNCOMPILED) || \
	    echo "- compiles the modules that serve requests: 3 to 6 minutes"
	@echo "- runs the tests: 10 to 22 minutes (make quick: 3 minutes)"

system:
	./.ci/system-packages $(SYSTEM_PACKAGES)

# The jars of the tests and their Java and Go programs, in ~/.cache/zkd.
downloads: $(VENV)/.dev system
	$(BIN)/python -m tests.downloads
	@touch $(DOWNLOADED)

# Tests start hundreds of servers, which start faster from bytecode.
bytecode: | $(VENV)/.run
	@$(BIN)/python -m compileall -q -j $(JOBS) -x /test_ zkd plugins tests

site: $(VENV)/.docs
	@rm -rf build/docs build/doctrees
	$(BIN)/python -m sphinx -q -W --keep-going -c docs -d build/doctrees . build/docs
	@cp build/docs/README.html build/docs/index.html
	@echo "open build/docs/index.html in a browser"

$(VENV)/.compiled: hatch_build.py $(COMPILED) | $(VENV)/.run
	@$(call compile)

$(VENV)/bin/python:
	$(PYTHON) -m venv $(VENV)

# The first `make run` does not wait for the bytecode of modules that it never imports.
$(VENV)/.run: pyproject.toml constraints.txt | $(VENV)/bin/python
	@echo "installing what zkd needs into $(VENV): less than a minute"
	$(PIP) --no-compile -e '.[compile]'
	@touch $@

$(VENV)/.dev: $(VENV)/.run
	@echo "installing what the tests need into $(VENV): about a minute"
	-@$(BIN)/python -m compileall -q -j $(JOBS) $(VENV)/lib
	$(PIP) -e '.[compile,dev]'
	@touch $@

$(VENV)/.docs: $(VENV)/.run
	$(PIP) -e '.[compile,docs]'
	@touch $@

$(VENV)/.mutations: $(VENV)/.dev
	$(PIP) -e '.[compile,mutations]'
	@touch $@

$(VENV)/.dist: $(VENV)/.run
	$(PIP) -e '.[compile,dist]'
	@touch $@

# Biome checks and formats JavaScript (.biome.json).
$(BIOME): | $(VENV)/bin/python
	@./.ci/system-packages npm
	npm install --global --prefix $(VENV) --no-audit --no-fund --ignore-scripts --loglevel=error \
	    @biomejs/biome@$(BIOME_VERSION)
	@touch $@

# Built for tests alone, so not for speed: that would take three times as long.
$(VENV)/.kerberos: $(VENV)/.dev
	@./.ci/system-packages $(KERBEROS_PACKAGES)
	CFLAGS='-O0 -g0' $(PIP) $(KERBEROS) || echo "Kerberos cannot be built here: its tests are skipped"
	@touch $@

# After the Kerberos modules, so that `make -j` does not run pip twice at once.
$(VENV)/.ldap: $(VENV)/.kerberos
	@./.ci/system-packages $(LDAP_PACKAGES)
	CFLAGS='-O0 -g0' $(PIP) $(LDAP) || echo "python-ldap cannot be built here: its tests will fail"
	@touch $@
