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
DATE     ?= $(shell date -u +%Y%m%d-%H:%M:%S)
INFO     := github.com/prometheus/common/version
LDFLAGS   = -s -w -X $(INFO).Version=$(BUILD_VERSION) -X $(INFO).Revision=$(REVISION) -X $(INFO).Branch=$(BRANCH) \
            -X $(INFO).BuildUser=$(shell id -un)@$(shell uname -n) -X $(INFO).BuildDate=$(DATE)

# The unit test packages. The packages below test/ start real processes, and only a few of them
# run at a time because they are sensitive to timing.
UNIT := $(GO) list ./... | grep -v /deucalion/test/
# Prints the tests that "make test" shortens, or omits because they need all service discoveries.
SHORTENED := awk 'FNR == 1 {all = 0} /^.*go:build !remove_all_sd/ {all = 1} /^func Test/ {sub(/\(.*/, "", $$2); name = $$2} \
  /testing.Short/ || /^func Test/ && all {print name}' cluster/*_test.go cluster/raftlog/*_test.go cmd/deucalion/*_test.go server/*_test.go
# Most cluster tests wait for timers, so run more of them in parallel than there are cores.
PARALLEL := -parallel 8
# The process-level tests that are part of "make test", besides FAILOVER, and those that have their
# own target.
ESSENTIAL := ./test/e2e/admin
FAILOVER  := -run '^TestFailover$$' ./test/robustness/fault
APART     := ./test/robustness/crash ./test/conformance/differential ./test/robustness/disks ./test/robustness/memory ./test/robustness/overload ./test/robustness/power ./test/e2e/race
# These count scrapes at intervals of a few seconds or less, so they must not run beside a suite that
# compiles or generates load. They need little CPU time themselves.
SENSITIVE := ./test/conformance/sidebyside ./test/e2e/scrape ./test/e2e/pairs
# The packages of "make race-core". It omits cluster, fsm and storage, whose tests are the slowest,
# because "make race-nodes" and "make kill" run their code with the race detector in real nodes.
# It also omits the packages whose tests use testing/synctest, in which the race detector of Go 1.26
# sometimes crashes with SIGSEGV.
RACE_CORE := ./api/remotewrite ./api/federate ./monitor/island ./history/cold ./history/pages ./storage/mem ./storage/blocks \
             $(addprefix ./cluster/,gossip machine raftlog wire)
# Simulated time accesses a variable of the Go runtime; see server/internal/simulation/clock_test.go.
SIMULATION := $(TAGS),simulation,remove_all_sd -ldflags=-checklinkname=0
SIMULATION_TESTS := ^(TestLives|TestOutages|TestLowDisks|TestStall.*|TestAlertPassesBetweenIslands|TestGrayFailures|TestFiveNode.*|TestStoredRules|TestDisksGoBack|TestHistory|TestOwnership|TestRetention.*|TestRollingUpgrade|TestRollout|TestGrowth.*|TestRemoteWrite.*|TestBucket.*|TestPatience.*)$$
# The property tests create thousands of small files that need no durability, so use tmpfs.
UNITTMP := $(shell [ -w /dev/shm ] && echo /dev/shm || echo /tmp)

DEUCALION_FAILOVERS      ?= 20
DEUCALION_ALERTS_SECONDS ?= 300
DEUCALION_HA_RUNS        ?= 40
DEUCALION_TWIN_RUNS      ?= 100
DEUCALION_TWIN_ENTRIES   ?= 200
DEUCALION_CRASH_ROUNDS   ?= 100
DEUCALION_POWER_RUNS     ?= 4
LIVES                    ?= 4
DEUCALION_FAULT_SECONDS  ?= 1800
DEUCALION_SIDEBYSIDE_TIME ?= 10m
DEUCALION_PAIRS_TIME     ?= 5m
DEUCALION_PAIRS_INTERVAL ?= 2s
FUZZTIME                 ?= 10s
BENCH_FLAGS              ?=
# The commits of the releases in CONTRIBUTING.md, oldest first. "make compatibility" compares this
# tree with each of them.
RELEASES                 := febe96c 4d36677 f953d4e4 4f8a2e55 92089f36
# "make upgrade" starts from PREVIOUS. It also starts from OLDER_FORMAT, the latest release with a
# lower log format level than PREVIOUS, so that it always tests a change of the level.
PREVIOUS                 ?= $(lastword $(RELEASES))
OLDER_FORMAT             ?= 4f8a2e55

# The web UI needs Node.js 20.19 or newer. Without it, the binary serves a placeholder page.
PAGE := ui/embedded/dist/index.html
NODE := $(shell node -e 'const [a, b] = process.versions.node.split(".").map(Number); if (a > 20 || a == 20 && b >= 19) console.log("yes")' 2>/dev/null)
BUILT_PAGE := $(if $(NODE),$(PAGE))

.DEFAULT_GOAL := help
.PHONY: help server minimal build run cluster sharding check format test test-all explore tidy compatibility apidiff long processes precompile race race-core race-nodes overload fuzz lint bench bench-ageing bench-recording bench-failover bench-catchup bench-history e2e faults kill crash power disks alerts simulation ageing plants sidebyside pairs dedup-model differential memory recovery twin upgrade containers chart operator root-test page-test recording clean

# The targets that a contributor needs. The others run single suites, or serve as steps of these.
MAIN := cluster server check test test-all lint simulation explore bench image release clean

help: ## list the main targets; ALL=1 lists all
	@awk -F ':.*## ' -v main=' $(MAIN) ' -v all='$(ALL)' \
	  '/^[a-z][a-z0-9-]*:.*## / && (all || index(main, " " $$1 " ")) {printf "%-$(if $(ALL),16,11)s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@$(if $(ALL),,printf '\n"make help ALL=1" also lists the targets of single suites.\n')

server: $(BUILT_PAGE) ## build the static binary bin/deucalion
	$(if $(NODE),,@echo "Node.js 20.19 or newer was not found; building without the web UI.")
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/ ./cmd/deucalion

build: server ## also build bin/deucalion-bench
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/ ./cmd/deucalion-bench

$(PAGE): $(shell find ui -path ui/node_modules -prune -o -path ui/embedded -prune -o -type f -print)
	cd ui && npm ci --no-audit --no-fund && npm run build
	touch $@

include deploy/release/release.mk

run: server ## run one node on :9090 with its data in data/
	bin/deucalion --storage.tsdb.path=data

# Service discovery is 60% of the source to compile. This build keeps only that by files and HTTP,
# and shares its packages with "make test".
minimal: $(BUILT_PAGE) ## build bin/minimal/deucalion, whose only service discoveries are static, file and HTTP
	$(if $(NODE),,@echo "Node.js 20.19 or newer was not found; building without the web UI.")
	$(GO) build -tags $(TAGS),remove_all_sd -ldflags '$(LDFLAGS)' -o bin/minimal/ ./cmd/deucalion

cluster: $(if $(ALL_SD),server,minimal) ## run three nodes on ports 9090, 9092 and 9094, with their data in .cluster/; ALL_SD=1 adds all service discoveries
	deploy/cluster.sh bin/$(if $(ALL_SD),,minimal/)deucalion .cluster

# Builds Thanos into the given file.
THANOS = $(GO) build -C test/tools/thanos -tags $(TAGS),slicelabels -ldflags=-w -o $(1) github.com/thanos-io/thanos/cmd/thanos

sharding: server ## run two clusters, a sender and Thanos Ruler under Thanos Query on port 10902; needs HAProxy with Lua, and curl
	$(call THANOS,../../bin/thanos)
	deploy/sharding/run.sh

check: format ## check formatting and run the unit tests; 3 minutes on two cores
	TMPDIR=$(UNITTMP) $(GO) test -short -tags $(TAGS),remove_all_sd -timeout 10m $(PARALLEL) $$($(UNIT)) ./test/repo/layout ./test/repo/docs

test: check ## run "check" and the essential process-level tests; under 10 minutes on two cores
	$(GO) test -short -timeout 10m -count 1 $(FAILOVER) # The test cache cannot see changes to the binary.
	$(GO) test -short -timeout 10m -count 1 $(ESSENTIAL)

test-all: ## run the checks for every change, as CI does; FULL=1 adds the most expensive ones
	test/tools/scripts/test-all.sh

# Each suite runs in its own make process, so that the others still run after one has failed.
EXPLORED := twin differential simulation ageing recovery crash power pairs faults fuzz
explore: ## run the randomized suites with new seeds, and the fuzzers; needs root; EXPLORED selects suites
	@failed=; for suite in $(EXPLORED); do \
	  DEUCALION_EXPLORE=1 $(MAKE) --no-print-directory $$suite || failed="$$failed $$suite"; \
	done; \
	[ -z "$$failed" ] || { echo "FAILED:$$failed. Add the seeds to internal/testkit/testseed/fixed.go, see CONTRIBUTING.md."; exit 1; }

tidy: ## check that go.mod and go.sum of every module are tidy
	test/tools/scripts/tidy.sh

compatibility: apidiff ## check that the released Go API, flags, routes, metrics, alerts and JSON fields are still there
	$(GO) test -tags $(TAGS),remove_all_sd -timeout 10m -count 1 -run '^TestSurface$$' ./test/upgrade

apidiff:
	test/tools/scripts/apidiff.sh $(RELEASES)

long: ## run the full versions of the tests that "make test" shortens, except those of "make twin"
	TMPDIR=$(UNITTMP) $(GO) test -timeout 25m $(PARALLEL) -run "^($$($(SHORTENED) | paste -sd '|'))$$" ./cluster ./cluster/raftlog ./cmd/deucalion ./server

processes: ## run the process-level tests that "make test" omits; SHORT=-short shortens them; ALSO adds packages, E2E=1 the tests of "make e2e"
	$(GO) test $(SHORT) -timeout 25m -p 2 -count 1 -skip '^TestFailover$$' $(ALSO) \
	  $$($(GO) list ./test/... | grep -v -e /test/repo/layout -e /test/repo/docs $(patsubst ./%,-e /%$$,$(ESSENTIAL) $(APART) $(SENSITIVE)))
	$(GO) test $(SHORT) -tags $(TAGS),$(if $(E2E),e2e) -timeout 25m -p 3 -count 1 $(SENSITIVE)

root-test: ## run the tests that need root
	GO=$(GO) test/tools/scripts/root.sh

page-test: build ## test the web UI in a browser against a test cluster; installs Chromium if necessary
	test/tools/scripts/debian-install.sh chromium
	cd test/ui && npm ci --no-audit --no-fund && npm test

recording: minimal ## record docs/images/failover.gif from a real cluster; installs Chromium if necessary
	test/tools/scripts/debian-install.sh chromium
	cd test/ui && npm ci --no-audit --no-fund && DEUCALION_BIN=$(CURDIR)/bin/minimal/deucalion node record.js

# The flags match those of test/framework/harness, so that the tests find the packages in the build cache.
precompile: ## compile stock Prometheus, Thanos, vmagent, and the server for the race detector, ahead of the tests that need them
	cd test/tools/stock && $(GO) build -tags $(TAGS),remove_all_sd -o /dev/null github.com/prometheus/prometheus/cmd/prometheus
	$(call THANOS,/dev/null)
	$(GO) build -C test/tools/victoria -ldflags=-w -o /dev/null github.com/VictoriaMetrics/VictoriaMetrics/app/vmagent
	CGO_ENABLED=1 $(GO) build -race -tags $(TAGS),remove_all_sd -o /dev/null ./cmd/deucalion

# Most snapshot catch-up tests are skipped, because they are slow under the race detector and cover
# the same code paths.
race: ## run the short unit tests with the race detector; RUN selects tests, PACKAGES packages
	CGO_ENABLED=1 TMPDIR=$(UNITTMP) $(GO) test -race -short -tags $(TAGS),remove_all_sd -timeout 35m -parallel 3 -run '$(RUN)' \
	  -skip '^(TestCatchUp[FNRSW]|TestImportTidied)' $(or $(PACKAGES),$$($(UNIT)))

race-core: ## run "race" on a selection of concurrent packages
	$(MAKE) --no-print-directory race PACKAGES='$(RACE_CORE)'

race-nodes: ## run real nodes with the race detector while they scrape, alert, send, upload and deduplicate
	DEUCALION_RACE=1 $(GO) test -timeout 20m -count 1 -v ./test/e2e/race

fuzz: ## run every fuzz test for FUZZTIME (10s); "make check" only runs their corpus
	TMPDIR=$(UNITTMP) test/tools/scripts/fuzz.sh $(FUZZTIME)

# stdmethods is off because it requires every Seek method to match io.Seeker, which Prometheus's
# chunkenc.Iterator does not.
# The tags faults and plants select files only in internal/testkit.
lint: format ## run go vet, staticcheck and gofumpt
	$(GO) vet -stdmethods=false -tags $(TAGS),e2e,downgrade,simulation ./...
	$(GO) vet -stdmethods=false -tags $(TAGS),faults,plants ./internal/testkit/...
	$(GO) tool -modfile=test/tools/go.mod staticcheck -tags $(TAGS),e2e,downgrade,simulation ./...

format:
	@out=$$($(GO) tool -modfile=test/tools/go.mod gofumpt -l -d .); if [ -n "$$out" ]; then printf '%s\n' "$$out"; exit 1; fi

# Builds bin/prometheus, the stock Prometheus of the release that we depend on.
STOCK := cd test/tools/stock && $(GO) build -ldflags "-X $(INFO).Version=3.16.0" -o ../../bin/prometheus github.com/prometheus/prometheus/cmd/prometheus

SCRAPE_TIME ?= 150m
bench: build bench-ageing bench-recording ## compare with Prometheus and VictoriaMetrics; 90 minutes plus SCRAPE_TIME (150m); BENCH_FLAGS adds flags to "beside"
	$(STOCK)
	cd test/tools/victoria && $(GO) build -o ../../bin/victoria-metrics github.com/VictoriaMetrics/VictoriaMetrics/app/victoria-metrics
	bin/deucalion-bench dashboards --stock=bin/prometheus --victoria=bin/victoria-metrics
	bin/deucalion-bench refresh --stock=bin/prometheus --victoria=bin/victoria-metrics
	bin/deucalion-bench refresh --stock=bin/prometheus --victoria=bin/victoria-metrics --keep-alive --gzip
	bin/deucalion-bench histograms --stock=bin/prometheus
	bin/deucalion-bench backfill
	$(GO) test -tags $(TAGS),remove_all_sd -timeout 0 -run '^$$' -bench WorstQuery -benchtime 1x ./test/conformance/differential
	bin/deucalion-bench beside --stock=bin/prometheus --victoria=bin/victoria-metrics --duration=20s $(BENCH_FLAGS)
	bin/deucalion-bench scrape --stock=bin/prometheus
	bin/deucalion-bench scrape --stock=bin/prometheus --targets=200 --churn=0.5 --duration=$(SCRAPE_TIME)
	bin/deucalion-bench cardinality
	bin/deucalion-bench failover
	$(call THANOS,../../bin/thanos)
	bin/deucalion-bench shards

bench-ageing: build ## only the part of "bench" that measures churn, long histories and label calls
	$(STOCK)
	$(GO) test -tags $(TAGS),remove_all_sd -timeout 0 -p 1 -run '^$$' -bench Ageing -benchtime 1x ./fsm ./history/cold ./history/ship
	bin/deucalion-bench labels --stock=bin/prometheus

bench-recording: build ## only the part of "bench" that measures the overhead of recording query costs and metric usage
	$(GO) build -ldflags '$(LDFLAGS) -X github.com/deucaliondb/deucalion/server.unrecorded=true' -o bin/deucalion-unrecorded ./cmd/deucalion
	bin/deucalion-bench refresh --baseline=bin/deucalion-unrecorded --repeat=16

bench-failover: build ## only the failovers and the idle CPU usage of "bench"; 7 minutes; BENCH_FLAGS adds flags to "failover"
	$(STOCK)
	bin/deucalion-bench scrape --stock=bin/prometheus --targets=0 --duration=1m
	bin/deucalion-bench failover $(BENCH_FLAGS)

bench-catchup: build ## measure the catch-up of a node that missed an hour and of a wiped node, with 2 GiB each; BENCH_FLAGS adds flags
	bin/deucalion-bench catchup $(BENCH_FLAGS)

bench-history: build ## compare one-year queries on object storage with Prometheus, and with Thanos if DEUCALION_THANOS names its binary; BENCH_FLAGS adds flags
	$(STOCK)
	bin/deucalion-bench history --stock=bin/prometheus $(BENCH_FLAGS)

e2e: ## run the end-to-end test against Debian's Prometheus; installs it if necessary
	test/tools/scripts/debian-prometheus.sh
	$(GO) test -tags $(TAGS),e2e -timeout 20m -count 1 -v -run '^TestRemoteWrite(From|To)Prometheus$$' ./test/conformance/sidebyside

faults: ## inject faults into nodes in network namespaces for DEUCALION_FAULT_SECONDS (1800); needs root; see test/robustness/fault for options
	test/tools/scripts/debian-haproxy.sh
	test/tools/scripts/debian-netns.sh
	DEUCALION_FAULT_REQUIRED=1 DEUCALION_FAULT_SECONDS=$(DEUCALION_FAULT_SECONDS) $(GO) test -timeout 0 -count 1 -v -run '^TestNamespaces$$' ./test/robustness/fault

kill: ## kill -9 the leader DEUCALION_FAILOVERS (20) times; DEUCALION_RACE=1 builds the nodes with the race detector
	DEUCALION_FAILOVERS=$(DEUCALION_FAILOVERS) $(GO) test -timeout 120m -count 1 -v $(FAILOVER)

crash: ## crash nodes at each failpoint in turn, DEUCALION_CRASH_ROUNDS (100) times; DEUCALION_RACE=1 as for "kill"
	DEUCALION_CRASH_ROUNDS=$(DEUCALION_CRASH_ROUNDS) $(GO) test -timeout 120m -count 1 -v ./test/robustness/crash

power: ## cut the power of nodes, and fail or fill their disks, with DEUCALION_POWER_RUNS (4) seeds; needs root; SHORT=-short omits the slower setups; see test/robustness/power for options
	PATH="$$PATH:/usr/sbin:/sbin" DEUCALION_POWER_RUNS=$(DEUCALION_POWER_RUNS) $(GO) test $(SHORT) -tags $(TAGS),remove_all_sd -timeout 0 -parallel 5 -count 1 -v ./test/robustness/power

disks: ## fill the disks of nodes behind HAProxy, and check alerts and each way out; needs root; SHORT=-short or RUN selects cases
	@[ "$$(id -u)" -eq 0 ] || { echo "make disks needs root to mount file systems" >&2; exit 1; }
	test/tools/scripts/debian-haproxy.sh
	test/tools/scripts/debian-prometheus.sh
	$(GO) test $(SHORT) -timeout 45m -parallel 6 -count 1 -v -run '$(RUN)' ./test/robustness/disks

sidebyside: ## compare a cluster with stock Prometheus on the same configuration for DEUCALION_SIDEBYSIDE_TIME (10m)
	DEUCALION_SIDEBYSIDE_TIME=$(DEUCALION_SIDEBYSIDE_TIME) $(GO) test -timeout 60m -count 1 -v ./test/conformance/sidebyside

pairs: ## test HA deduplication with two Prometheus servers under faults for DEUCALION_PAIRS_TIME (5m); DEUCALION_PAIRS_SEED repeats a run, DEUCALION_PAIRS_SERIES measures the cost
	DEUCALION_PAIRS_TIME=$(DEUCALION_PAIRS_TIME) DEUCALION_PAIRS_INTERVAL=$(DEUCALION_PAIRS_INTERVAL) $(GO) test -timeout 0 -count 1 -v ./test/e2e/pairs

memory: ## compare one node with stock Prometheus under memory caps of DEUCALION_MEMORY_CAPS (200,600,2048) MiB; SHORT=-short shortens it; see test/robustness/memory for options
	$(GO) test $(SHORT) -timeout 0 -count 1 -v ./test/robustness/memory

overload: ## disturb a cluster and stock Prometheus under CPU quotas; needs root for cgroups
	$(GO) test -timeout 20m -count 1 -v ./test/robustness/overload

alerts: ## kill the leader every 20 s and count notifications in a real Alertmanager, for DEUCALION_ALERTS_SECONDS (300)
	test/tools/scripts/debian-prometheus.sh
	DEUCALION_ALERTS_SECONDS=$(DEUCALION_ALERTS_SECONDS) $(GO) test -timeout 60m -count 1 -v ./test/e2e/alerts

simulation: ## simulate a cluster under faults; SIMULATION_TEST selects a test, LIVES (4) the number of random runs
	DEUCALION_SIMULATION_LIVES=$(LIVES) $(GO) test -tags $(SIMULATION) -timeout 0 -count 1 -v ./server/internal/simulation \
	  -run '$(if $(SIMULATION_TEST),^$(SIMULATION_TEST)$$,$(if $(DEUCALION_SIMULATION_GRAY),^TestGrayFailures$$,$(if $(DEUCALION_SIMULATION_SEED),^TestLife$$,$(SIMULATION_TESTS))))'

# The test measures its whole process, so it does not share one with the other simulations.
ageing: ## simulate DEUCALION_AGEING_MONTHS (25) months on small disks, and check that the last costs no more than the second
	GOGC=400 $(GO) test -tags $(SIMULATION) -timeout 0 -count 1 -cpu 1 -v -run '^TestAgeing' ./server/internal/simulation

upgrade: ## do a rolling upgrade under load from the commit PREVIOUS (the latest release) to this tree
	test/tools/scripts/debian-haproxy.sh
	test/tools/scripts/debian-prometheus.sh
	test/tools/scripts/upgrade.sh $(PREVIOUS) $(OLDER_FORMAT)

containers: ## run the Compose files on Docker Engine under faults, and upgrade from PREVIOUS; without an engine, it starts a private one, which needs root
	GO=$(GO) test/tools/scripts/containers.sh $(PREVIOUS)

chart: ## check the Helm chart against deploy/kubernetes, and the Compose file
	cd test/deploy/manifests && $(GO) vet ./... && $(GO) test -vet=off -timeout 0 -count 1 ./...

operator: ## check the Prometheus Operator guide against the Operator's own code
	cd test/deploy/operator && $(GO) vet ./... && $(GO) test -vet=off -timeout 0 -count 1 ./...

plants: ## enable each injected bug and check that a test detects it; CLOCK=real or CLOCK=simulated selects tests
	CLOCK=$(CLOCK) test/tools/scripts/plants.sh

recovery: ## kill nodes at random moments while they bootstrap a cluster
	TMPDIR=$(UNITTMP) $(GO) test -tags $(TAGS),remove_all_sd -timeout 25m -count 1 -v -run '^TestRecoveryFormingUnderKills$$' ./cluster

dedup-model: ## run the model test of HA deduplication with DEUCALION_HA_RUNS (40) seeds; DEUCALION_HA_SEED repeats one
	TMPDIR=$(UNITTMP) DEUCALION_HA_RUNS=$(DEUCALION_HA_RUNS) $(GO) test -tags $(TAGS),remove_all_sd -timeout 60m -count 1 ./fsm/internal/hamodel

differential: ## compare random queries with Prometheus's engine; DEUCALION_QUERY_SEED repeats a run
	TMPDIR=$(UNITTMP) $(GO) test -tags $(TAGS),remove_all_sd -timeout 0 -count 1 ./test/conformance/differential

twin: ## run the full state machine tests, with DEUCALION_TWIN_RUNS (100) random logs for the model-based test
	TMPDIR=$(UNITTMP) DEUCALION_TWIN_RUNS=$(DEUCALION_TWIN_RUNS) DEUCALION_TWIN_ENTRIES=$(DEUCALION_TWIN_ENTRIES) $(GO) test -timeout 120m -count 1 -v ./fsm

clean: ## remove build output and the data of "make cluster" and "make run"
	rm -rf bin dist data .cluster ui/embedded/dist ui/node_modules test/ui/node_modules
