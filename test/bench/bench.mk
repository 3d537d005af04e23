# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The benchmarks of docs/background/performance.md. The Makefile includes this file.

.PHONY: bench bench-shapes bench-senders bench-coldstart bench-capacity bench-ageing bench-logstores bench-recording bench-failover bench-catchup bench-history

# Builds bin/prometheus, the stock Prometheus of the release that we depend on.
# Unlike the one in test/tools/stock, it has Prometheus's own versions of its dependencies.
PROMETHEUS := github.com/prometheus/prometheus
STOCK      := GOBIN='$(CURDIR)/bin' $(GO) install -ldflags '-X $(INFO).Version=3.16.0' \
              $(PROMETHEUS)/cmd/prometheus@$$($(GO) list -m -f '{{.Version}}' $(PROMETHEUS))

SCRAPE_TIME ?= 150m
bench: build bench-ageing bench-logstores bench-recording bench-coldstart bench-capacity ## compare with Prometheus and VictoriaMetrics; 7 hours plus SCRAPE_TIME (150m)
	$(STOCK)
	cd test/tools/victoria && $(GO) build -o ../../../bin/victoria-metrics github.com/VictoriaMetrics/VictoriaMetrics/app/victoria-metrics
	bin/deucalion-bench dashboards --stock=bin/prometheus --victoria=bin/victoria-metrics
	bin/deucalion-bench refresh --stock=bin/prometheus --victoria=bin/victoria-metrics
	bin/deucalion-bench refresh --stock=bin/prometheus --victoria=bin/victoria-metrics --keep-alive --gzip
	bin/deucalion-bench histograms --stock=bin/prometheus
	bin/deucalion-bench backfill
	$(GO) test -tags $(TAGS),remove_all_sd,e2e -timeout 0 -run '^$$' -bench WorstQuery -benchtime 1x ./test/conformance/differential
	bin/deucalion-bench beside --stock=bin/prometheus --victoria=bin/victoria-metrics --duration=20s $(BENCH_FLAGS)
	bin/deucalion-bench shapes --stock=bin/prometheus $(SHAPE_FLAGS)
	bin/deucalion-bench scrape --stock=bin/prometheus --targets=200 --churn=0.5 --duration=$(SCRAPE_TIME)
	bin/deucalion-bench cardinality
	bin/deucalion-bench failover
	$(call THANOS,../../../bin/thanos)
	bin/deucalion-bench shards

# Only the scrape, rule and push workloads of "bench"; 200 minutes; SHAPE_FLAGS adds flags. Measuring disk writes needs root.
bench-shapes: build
	$(STOCK)
	bin/deucalion-bench shapes --stock=bin/prometheus $(SHAPE_FLAGS)

# Only the push workloads of "bench-shapes"; 40 minutes; SHAPE_FLAGS adds flags.
bench-senders: build
	$(STOCK)
	bin/deucalion-bench shapes --stock=bin/prometheus --shape=agents --shape=devices --shape=late $(SHAPE_FLAGS)

# Only the part of "bench" that starts and restarts a million series; 30 minutes; COLDSTART_FLAGS adds flags, such as --series and --cores.
bench-coldstart: build
	$(STOCK)
	bin/deucalion-bench coldstart --stock=bin/prometheus $(COLDSTART_FLAGS)

# Only the part of "bench" that runs one node with 1, 4 and 10 million series; 40 minutes and 16 GiB; CAPACITY_FLAGS adds flags, such as --memory.
bench-capacity: build
	bin/deucalion-bench capacity $(CAPACITY_FLAGS)

# Only the part of "bench" that measures churn, long histories and label calls.
bench-ageing: build
	$(STOCK)
	$(GO) test -tags $(TAGS),remove_all_sd -timeout 0 -p 1 -run '^$$' -bench Ageing -benchtime 1x ./fsm ./history/cold ./history/ship
	bin/deucalion-bench labels --stock=bin/prometheus

# Only the part of "bench" that compares raft-wal with raft-boltdb as the log store.
bench-logstores: build
	bin/deucalion-bench logstores --duration=5s

# Only the part of "bench" that measures the overhead of recording query costs and metric usage.
bench-recording: build
	$(GO) build -ldflags '$(LDFLAGS) -X github.com/deucaliondb/deucalion/server.unrecorded=true' -o bin/deucalion-unrecorded ./cmd/deucalion
	bin/deucalion-bench refresh --baseline=bin/deucalion-unrecorded --repeat=16

# Only the failovers and the idle CPU usage of "bench"; 7 minutes; BENCH_FLAGS adds flags to "failover".
bench-failover: build
	$(STOCK)
	bin/deucalion-bench scrape --stock=bin/prometheus --targets=0 --duration=1m
	bin/deucalion-bench failover $(BENCH_FLAGS)

# Measure the catch-up of a node that missed an hour and of a wiped node, with 2 GiB each; BENCH_FLAGS adds flags.
bench-catchup: build
	bin/deucalion-bench catchup $(BENCH_FLAGS)

# Compare one-year queries on object storage with Prometheus, and with Thanos if DEUCALION_THANOS names its binary; BENCH_FLAGS adds flags.
bench-history: build
	$(STOCK)
	bin/deucalion-bench history --stock=bin/prometheus $(BENCH_FLAGS)
