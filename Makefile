# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# "make help" lists the targets.

# All targets compile with the same flags, so that they share the build cache.
# CGO_ENABLED=0 produces static binaries, which run on any Linux distribution.
# disable_grpc_modules omits the xDS packages of Google Cloud Storage, which is accessed over HTTP.
# A -tags option replaces the one in GOFLAGS, so each must repeat TAGS.
GO          ?= go
TAGS        := disable_grpc_modules
GOFLAGS     += -buildvcs=false -trimpath -tags=$(TAGS)
CGO_ENABLED ?= 0
export GOFLAGS CGO_ENABLED

# The version comes from the file VERSION. The command line can override VERSION and REVISION, but
# the environment cannot, because other tools use these names too.
VERSION       :=
FILE_VERSION   = $(shell tr -s '[:space:]' ' ' <VERSION | grep -Ex ' ?[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)? ?')
BUILD_VERSION  = $(or $(VERSION),$(strip $(FILE_VERSION)),$(error The file VERSION must hold one version such as 1.2.3 or 1.2.3-rc.0))

# Build information for "deucalion --version". The revision distinguishes builds of one version. It
# is "unknown" in a source archive, even if the archive was unpacked inside another repository.
OWN_GIT  := test -e .git && git
REVISION  = $(shell $(OWN_GIT) describe --always --dirty --abbrev=40 --exclude='*' 2>/dev/null || echo unknown)
BRANCH   ?= $(shell $(OWN_GIT) rev-parse --abbrev-ref HEAD 2>/dev/null || echo unknown)
# The date is that of the commit, so that an unchanged binary is not linked again.
DATE     ?= $(shell export TZ=UTC; $(OWN_GIT) log -1 --format=%cd --date=format-local:%Y%m%d-%H:%M:%S 2>/dev/null || date +%Y%m%d-%H:%M:%S)
INFO     := github.com/prometheus/common/version
LDFLAGS   = -s -w -X $(INFO).Version=$(BUILD_VERSION) -X $(INFO).Revision=$(REVISION) -X $(INFO).Branch=$(BRANCH) \
            -X $(INFO).BuildUser=$(shell id -un)@$(shell uname -n) -X $(INFO).BuildDate=$(DATE)

# The options of the test targets; see CONTRIBUTING.md. Like VERSION, they ignore the environment.
RUN      :=
SEED     :=
RUNS     :=
DURATION :=
BASE     := main
COUNT    := 20
ALL      :=
# A pattern keeps its dollar signs and quotes.
option  = '$(subst ','\'',$(value $(1)))'
RUNNER  = $(GO) run ./test/runner -run=$(call option,RUN) -seed=$(call option,SEED) -runs=$(call option,RUNS) \
          -duration=$(call option,DURATION) -base=$(call option,BASE) -count=$(call option,COUNT) $(if $(filter-out 0,$(ALL)),-all)

# The web UI needs a Node.js in the range "engines" of ui/package.json. Without the web UI, the
# server has a placeholder page.
PAGE := ui/embedded/dist/index.html
NODE := $(shell node --version 2>/dev/null | awk -F '[v.]' '$$2 >= 26')
NO_NODE := Node.js 26 or newer was not found
BUILT_PAGE := $(if $(NODE),$(PAGE))

.DEFAULT_GOAL := help
.PHONY: help server build minimal cluster sharding deps check-node lint test test-all stress explore tidy sidebyside memory recording clean
# The test targets each use the whole machine.
.NOTPARALLEL:

help:
	@awk -F ':.*## ' '/^[a-z][a-z%-]*:.*## / {sub(/%/, "GROUP", $$1); printf "%-11s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@[ ! -d test/runner ] || { printf '\nThe groups:\n' && $(RUNNER) help; }

server: $(BUILT_PAGE) ## build the static binary bin/deucalion
	$(if $(NODE),,@echo "$(NO_NODE); building without the web UI.")
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/ ./cmd/deucalion

build: server ## also build bin/deucalion-bench
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/ ./cmd/deucalion-bench

$(PAGE): $(shell find ui -path ui/node_modules -prune -o -path ui/embedded -prune -o -type f -print)
	cd ui && npm ci --no-audit --no-fund && npm run build
	touch $@

include deploy/release/release.mk

# Service discovery is 60% of the source to compile. This build keeps only that by files and HTTP,
# and shares its packages with "make test".
minimal: $(BUILT_PAGE)
	$(if $(NODE),,@echo "$(NO_NODE); building without the web UI.")
	$(GO) build -tags $(TAGS),remove_all_sd -ldflags '$(LDFLAGS)' -o bin/minimal/ ./cmd/deucalion

cluster: $(if $(ALL_SD),server,minimal) ## run three nodes on ports 9090, 9092 and 9094, with their data in .cluster/; ALL_SD=1 adds all service discoveries
	deploy/cluster.sh bin/$(if $(ALL_SD),,minimal/)deucalion .cluster

# Builds Thanos into the given file.
THANOS = $(GO) build -C test/tools/thanos -tags $(TAGS),slicelabels -ldflags=-w -o $(1) github.com/thanos-io/thanos/cmd/thanos

sharding: server ## run two clusters, a sender and Thanos Ruler under Thanos Query on port 10902; needs HAProxy with Lua, and curl
	$(call THANOS,../../../bin/thanos)
	deploy/sharding/run.sh

deps: ## install the system packages that "lint" and "test-GROUP" need; Debian, with root or sudo
	@test/tools/scripts/deps.sh

# deps.sh calls this, because Debian's Node.js is too old.
check-node:
	$(if $(NODE),@:,@echo "$(NO_NODE); the web UI and ESLint need it." >&2; exit 1)

lint: ## check formatting, docs, code, released interfaces and licenses
	@$(RUNNER) $@

test: ## run the short unit tests and a few on real nodes; needs only Go
	@$(RUNNER) $@

test-%: ## run one group of tests; RUN selects tests, and SEED, RUNS and DURATION adjust them
	@$(RUNNER) $@

test-all: ## run "lint" and every test unshortened; resumes an incomplete run
	@$(RUNNER) $@

stress: ## repeat the tests that have changed since BASE (main) COUNT (20) times
	@$(RUNNER) $@

explore: ## run the randomized tests with new seeds, and the fuzzers
	@$(RUNNER) $@

# The guides use these names.
tidy:
	@$(RUNNER) -run=modules lint
sidebyside:
	@$(RUNNER) -run=sidebyside test-conformance
memory: test-memory test-memory-overload

# Records docs/images/failover.gif from a real cluster. Needs Chromium.
recording: minimal
	cd test/ui && npm ci --no-audit --no-fund && DEUCALION_BIN='$(CURDIR)/bin/minimal/deucalion' node record.js

# The build context of the image has no test directory.
-include test/bench/bench.mk

clean: ## remove build output and the data of "make cluster"
	rm -rf bin dist .cluster ui/embedded/dist ui/node_modules test/ui/node_modules test/tools/eslint/node_modules
