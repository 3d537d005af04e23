# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# "make help" lists what there is.

# Everything is compiled with the same flags, so that "make test" uses what "make build" has compiled.
# CGO_ENABLED=0 makes static binaries, which run on any Linux.
GO          ?= go
GOFLAGS     += -buildvcs=false -trimpath
CGO_ENABLED ?= 0
export GOFLAGS CGO_ENABLED

# What "deucalion --version" tells. A build without git metadata is as good, it only knows less.
VERSION  ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
REVISION ?= $(shell git rev-parse HEAD 2>/dev/null || echo unknown)
BRANCH   ?= $(shell git rev-parse --abbrev-ref HEAD 2>/dev/null || echo unknown)
DATE     ?= $(shell date -u +%Y%m%d-%H:%M:%S)
INFO     := github.com/prometheus/common/version
LDFLAGS  := -s -w -X $(INFO).Version=$(VERSION) -X $(INFO).Revision=$(REVISION) -X $(INFO).Branch=$(BRANCH) \
            -X $(INFO).BuildUser=$(shell id -un)@$(shell uname -n) -X $(INFO).BuildDate=$(DATE)

# Packages whose tests need no processes of their own. Those below test/ do, and run one after the other, because
# they measure times.
UNIT := $(GO) list ./... | grep -v /deucalion/test/
# Tests that "make test" shortens, and those that it leaves out with the service discoveries.
SHORTENED := awk 'FNR == 1 {all = 0} /^.*go:build !remove_all_sd/ {all = 1} /^func Test/ {sub(/\(.*/, "", $$2); name = $$2} \
  /testing.Short/ || /^func Test/ && all {print name}' cluster/*_test.go cluster/raftlog/*_test.go cmd/deucalion/*_test.go
# Most tests of a cluster wait for clocks, so more of them run at once than there are cores.
PARALLEL := -parallel 8
# The tests on real processes that "make test" has, and those with a target of their own.
ESSENTIAL := ./test/kill ./test/admin
APART     := ./test/crash
# Simulated time needs a variable of Go's runtime, see test/simulation/clock_test.go.
SIMULATION := simulation,remove_all_sd -ldflags=-checklinkname=0
# The property tests make thousands of small files. Their disk need not survive anything.
UNITTMP := $(shell [ -w /dev/shm ] && echo /dev/shm || echo /tmp)

DEUCALION_FAILOVERS      ?= 20
DEUCALION_ALERTS_SECONDS ?= 300
DEUCALION_TWIN_RUNS      ?= 100
DEUCALION_TWIN_ENTRIES   ?= 200
DEUCALION_CRASH_ROUNDS   ?= 100
LIVES                    ?= 4
DEUCALION_FAULT_SECONDS  ?= 1800
DEUCALION_SIDEBYSIDE_TIME ?= 10m
DEUCALION_PAIRS_TIME     ?= 5m
FUZZTIME                 ?= 10s
BENCH_FLAGS              ?=
# The newest release. "make upgrade" and "make compatibility" compare this tree with it.
PREVIOUS                 ?= 4d3667767c33c86f9da805389e30e08ec7fc70ad

# The web page needs Node.js 20.19 or newer. Without it everything else is built, and the page says what is missing.
PAGE := ui/embedded/dist/index.html
NODE := $(shell node -e 'const [a, b] = process.versions.node.split(".").map(Number); if (a > 20 || a == 20 && b >= 19) console.log("yes")' 2>/dev/null)
BUILT_PAGE := $(if $(NODE),$(PAGE))

.DEFAULT_GOAL := help
.PHONY: help build run cluster check format test test-all explore tidy compatibility long processes race fuzz lint bench bench-catchup bench-history e2e faults kill crash alerts simulation plants sidebyside pairs recovery twin image image-root release release-test upgrade chart root-test page-test clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z][a-z0-9-]*:.*## /{printf "%-14s %s\n", $$1, $$2}' $(firstword $(MAKEFILE_LIST))

build: $(BUILT_PAGE) ## bin/deucalion and bin/deucalion-bench, static
	$(if $(NODE),,@echo "Node.js 20.19 or newer is not here: the web page is left out.")
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/ ./cmd/...

$(PAGE): $(shell find ui -path ui/node_modules -prune -o -path ui/embedded -prune -o -type f -print)
	cd ui && npm ci --no-audit --no-fund && npm run build
	touch $@

# What the image holds: bin/image/root is root's, bin/image/owned the user's.
image-root: $(BUILT_PAGE) ## bin/image, the files of the container image
	rm -rf bin/image
	mkdir -p bin/image/owned/data bin/image/root/bin bin/image/root/etc/prometheus bin/image/root/etc/ssl/certs
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/image/root/bin/ ./cmd/deucalion
	ln -s deucalion bin/image/root/bin/prometheus
	cp deploy/docker/prometheus.yml bin/image/root/etc/prometheus/
	cp /etc/ssl/certs/ca-certificates.crt bin/image/root/etc/ssl/certs/

image: $(if $(filter prebuilt,$(TARGET)),image-root) ## container image deucalion:VERSION; TARGET=prebuilt compiles outside and needs no registry
	docker build --file deploy/docker/Dockerfile --target $(or $(TARGET),release) --tag deucalion:$(VERSION) \
	  --build-arg VERSION='$(VERSION)' --build-arg REVISION='$(REVISION)' --build-arg BRANCH='$(BRANCH)' \
	  --build-arg CREATED="$$(date -u +%Y-%m-%dT%H:%M:%SZ)" .

ifeq ($(filter release,$(MAKECMDGOALS))$(origin VERSION),releasefile)
$(error Which version? Say "make release VERSION=0.1.0")
endif
# Two builds of a commit give the same bytes: a release has the date of its commit, and does not know who built it where.
RELEASE = cd deploy/release && $(GO) run . --epoch="$$(git log -1 --format=%ct 2>/dev/null || echo 0)" \
  --revision="$$(git describe --always --dirty --abbrev=40 --exclude=\* 2>/dev/null || echo unknown)"
PLATFORMS ?= linux/amd64,linux/arm64,darwin/amd64,darwin/arm64

release: $(PAGE) ## dist/, all that is published of VERSION, for PLATFORMS: archives, deb, rpm, the image's context, the chart
	$(RELEASE) --version='$(VERSION)' --platforms='$(PLATFORMS)'

release-test: $(BUILT_PAGE) ## makes the deb for this machine twice, installs it, asks the node, and removes it; on Debian
	test/scripts/release.sh '$(RELEASE)'

run: build ## one node on :9090, data in data/
	bin/deucalion --storage.tsdb.path=data

cluster: build ## three nodes on loopback, HTTP 9090 9092 9094, data and logs in .cluster/; Ctrl-C stops them
	deploy/cluster.sh bin/deucalion .cluster

check: format ## what to run after each change, 3 minutes on two cores: format, and the tests that need no processes
	TMPDIR=$(UNITTMP) $(GO) test -short -tags remove_all_sd -timeout 10m $(PARALLEL) $$($(UNIT)) ./test/layout

test: check ## the essential tests, in less than 10 minutes on two cores
	$(GO) test -short -timeout 10m -p 1 -count 1 $(ESSENTIAL) # what they test is a program, which go test's cache does not know

test-all: ## all tests and suites, 35 minutes on two cores once all is compiled; what they need is installed
	test/scripts/test-all.sh

# Each suite has a make of its own, so that the others still run after one has failed.
EXPLORED := twin simulation recovery crash pairs faults fuzz
explore: ## the randomized suites with new seeds, and fuzzing, as root; EXPLORED chooses suites
	@failed=; for suite in $(EXPLORED); do \
	  DEUCALION_EXPLORE=1 $(MAKE) --no-print-directory $$suite || failed="$$failed $$suite"; \
	done; \
	[ -z "$$failed" ] || { echo "FAILED:$$failed. Add the seeds to internal/testkit/testseed/fixed.go, see CONTRIBUTING.md."; exit 1; }

tidy: ## check that go.mod and go.sum of every module are tidy
	test/scripts/tidy.sh

compatibility: ## check that the released Go API, flags, routes, metrics, alerts and JSON fields are still there
	test/scripts/apidiff.sh $(PREVIOUS)
	$(GO) test -tags remove_all_sd -timeout 10m -count 1 -run '^TestSurface$$' ./test/upgrade

long: ## the tests that "make test" shortens, in full, but for those of "make twin"
	TMPDIR=$(UNITTMP) $(GO) test -timeout 25m $(PARALLEL) -run "^($$($(SHORTENED) | paste -sd '|'))$$" ./cluster ./cluster/raftlog ./cmd/deucalion

processes: ## the tests on real processes that "make test" leaves out; SHORT=-short shortens them
	$(GO) test $(SHORT) -timeout 25m -p 1 -count 1 $$($(GO) list ./test/... | grep -v -e /test/layout $(patsubst ./%,-e /%$$,$(ESSENTIAL) $(APART)))

root-test: ## the tests that are skipped for all but root, as root
	GO=$(GO) test/scripts/root.sh

page-test: build ## the web page in a browser, on a cluster of its own; installs Chromium when it is missing
	test/scripts/debian-install.sh chromium
	cd test/ui && npm ci --no-audit --no-fund && npm test

# Of the catch-ups, which all go the same ways and need much time here, some will do.
race: ## the tests of the packages under the race detector, shortened; RUN chooses some
	CGO_ENABLED=1 TMPDIR=$(UNITTMP) $(GO) test -race -short -tags remove_all_sd -timeout 35m -parallel 3 -run '$(RUN)' \
	  -skip '^(TestCatchUp[FNRSW]|TestImportTidied)' $$($(UNIT))

fuzz: ## every fuzz test with new inputs for FUZZTIME (10s); "make check" runs their corpus
	TMPDIR=$(UNITTMP) test/scripts/fuzz.sh $(FUZZTIME)

# stdmethods wants every Seek to be that of io.Seeker; Prometheus's chunkenc.Iterator, which we implement, has another.
lint: format ## go vet, staticcheck, gofumpt
	$(GO) vet -stdmethods=false -tags e2e,simulation ./...
	$(GO) vet -stdmethods=false -tags faults,plants,simulation ./...
	$(GO) tool -modfile=test/tools/go.mod staticcheck -tags e2e,simulation ./...

format:
	@out=$$($(GO) tool -modfile=test/tools/go.mod gofumpt -l -d .); if [ -n "$$out" ]; then printf '%s\n' "$$out"; exit 1; fi

# bin/prometheus, the stock one of the same release.
STOCK := cd test/stock && $(GO) build -ldflags "-X $(INFO).Version=3.16.0" -o ../../bin/prometheus github.com/prometheus/prometheus/cmd/prometheus

bench: build ## writes, queries, memory and a restart beside a stock Prometheus and VictoriaMetrics, in 25 minutes; BENCH_FLAGS adds flags
	$(STOCK)
	cd test/victoria && $(GO) build -o ../../bin/victoria-metrics github.com/VictoriaMetrics/VictoriaMetrics/app/victoria-metrics
	bin/deucalion-bench beside --stock=bin/prometheus --victoria=bin/victoria-metrics --duration=20s $(BENCH_FLAGS)

bench-catchup: build ## bytes and time for a node that missed an hour and for a wiped one, 2 GiB each; BENCH_FLAGS adds flags
	bin/deucalion-bench catchup $(BENCH_FLAGS)

bench-history: build ## graphs over a year in an object storage, beside a stock Prometheus and, if DEUCALION_THANOS names its binary, Thanos; BENCH_FLAGS adds flags
	$(STOCK)
	bin/deucalion-bench history --stock=bin/prometheus $(BENCH_FLAGS)

e2e: ## the main job against Debian's Prometheus, which is installed when it is missing
	test/scripts/debian-prometheus.sh
	$(GO) test -tags e2e -timeout 20m -count 1 -v ./test/e2e

faults: ## the fault suite on nodes in network namespaces for DEUCALION_FAULT_SECONDS (1800), as root; DEUCALION_FAULT_SEED, _ONLY and _REPORT, see test/fault
	test/scripts/debian-haproxy.sh
	test/scripts/debian-netns.sh
	DEUCALION_FAULT_REQUIRED=1 DEUCALION_FAULT_SECONDS=$(DEUCALION_FAULT_SECONDS) $(GO) test -timeout 0 -count 1 -v -run '^TestNamespaces$$' ./test/fault

kill: ## kill -9 of the leader, DEUCALION_FAILOVERS (20) times; DEUCALION_RACE=1 for nodes with the race detector
	DEUCALION_FAILOVERS=$(DEUCALION_FAILOVERS) $(GO) test -timeout 120m -count 1 -v ./test/kill

crash: ## nodes die at every crash point in turn, DEUCALION_CRASH_ROUNDS (100) times; DEUCALION_RACE=1 as above
	DEUCALION_CRASH_ROUNDS=$(DEUCALION_CRASH_ROUNDS) $(GO) test -timeout 120m -count 1 -v ./test/crash

sidebyside: ## a cluster and a stock Prometheus of the same release on one configuration, for DEUCALION_SIDEBYSIDE_TIME (10m)
	DEUCALION_SIDEBYSIDE_TIME=$(DEUCALION_SIDEBYSIDE_TIME) $(GO) test -timeout 60m -count 1 -v ./test/sidebyside

pairs: ## two Prometheus servers send the same, while they, the nodes, links and targets fail for DEUCALION_PAIRS_TIME (5m); DEUCALION_PAIRS_SEED; what it costs with DEUCALION_PAIRS_SERIES
	DEUCALION_PAIRS_TIME=$(DEUCALION_PAIRS_TIME) $(GO) test -timeout 0 -count 1 -v ./test/pairs

alerts: ## leaders killed every 20 s while a real Alertmanager counts, for DEUCALION_ALERTS_SECONDS (300)
	test/scripts/debian-prometheus.sh
	DEUCALION_ALERTS_SECONDS=$(DEUCALION_ALERTS_SECONDS) $(GO) test -timeout 60m -count 1 -v ./test/alerts

simulation: ## a whole cluster lives for LIVES (4) hours in simulated time, with 250 faults in each; DEUCALION_SIMULATION_SEED repeats one
	DEUCALION_SIMULATION_LIVES=$(LIVES) $(GO) test -tags $(SIMULATION) -timeout 0 -count 1 -v ./test/simulation \
	  -run '$(if $(DEUCALION_SIMULATION_SEED),^TestLife$$,^(TestLives|TestOutages|TestDisksGoBack|TestHistory|TestOwnership|TestBucket.*)$$)'

upgrade: ## a cluster of the commit PREVIOUS (the newest release) is upgraded to this tree under load, node by node
	test/scripts/debian-haproxy.sh
	test/scripts/debian-prometheus.sh
	test/scripts/upgrade.sh $(PREVIOUS)

chart: ## the Helm chart against the manifests of deploy/kubernetes, the Compose file, and what the Prometheus Operator makes of the guide
	cd test/manifests && $(GO) vet ./... && $(GO) test -count 1 ./...
	cd test/operator && $(GO) vet ./... && $(GO) test -count 1 ./...

plants: ## switches on planted defects one by one and shows the suite that finds each
	test/scripts/plants.sh

recovery: ## nodes are killed at random moments while they form a cluster
	TMPDIR=$(UNITTMP) $(GO) test -tags remove_all_sd -timeout 25m -count 1 -v -run '^TestRecoveryFormingUnderKills$$' ./cluster

twin: ## the tests of the state machine in full, its twin test with DEUCALION_TWIN_RUNS (100) random logs
	TMPDIR=$(UNITTMP) DEUCALION_TWIN_RUNS=$(DEUCALION_TWIN_RUNS) DEUCALION_TWIN_ENTRIES=$(DEUCALION_TWIN_ENTRIES) $(GO) test -timeout 120m -count 1 -v ./fsm

clean: ## remove what was built and the data of "make cluster" and "make run"
	rm -rf bin dist data .cluster ui/embedded/dist ui/node_modules test/ui/node_modules
