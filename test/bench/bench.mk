# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# The benchmarks, which README.md in this directory describes. The Makefile includes this file.

.PHONY: bench bench-all bench-shapes bench-exporters bench-day bench-senders bench-forward bench-writes bench-queries bench-coldstart bench-capacity bench-ageing \
        bench-logstores bench-recording bench-failover bench-catchup bench-operations bench-history

# Builds bin/prometheus, the stock Prometheus of the release that we depend on.
STOCK      := $(GO) build -C test/tools/stock -ldflags '-X $(INFO).Version=3.16.0' -o ../../../bin/prometheus \
              github.com/prometheus/prometheus/cmd/prometheus
VICTORIA   := $(GO) build -C test/tools/victoria -o ../../../bin/victoria-metrics \
              github.com/VictoriaMetrics/VictoriaMetrics/app/victoria-metrics

bench: build ## measure the figures of the performance page into bin/bench.md; about 35 minutes, as root
	$(STOCK)
	$(VICTORIA)
	test/bench/figures.sh

bench-all: bench-shapes bench-day bench-forward bench-writes bench-queries bench-failover bench-ageing bench-logstores bench-recording bench-coldstart bench-capacity ## run the longer benchmarks; several hours
	bin/deucalion-bench backfill
	$(GO) test -tags $(TAGS),remove_all_sd,e2e -timeout 0 -run '^$$' -bench WorstQuery -benchtime 1x ./test/conformance/differential
	bin/deucalion-bench reads --stock=bin/prometheus --series=1000000 --range=10m --match=status/tsdb
	$(call THANOS,../../../bin/thanos)
	bin/deucalion-bench shards

# Only the scrape, rule and push workloads of "bench-all"; an hour; SHAPE_FLAGS replaces the flags. Measuring disk writes needs root.
# A million series take longer to settle, and the shared discovery directory saturates the machine.
bench-shapes: build
	$(STOCK)
ifdef SHAPE_FLAGS
	bin/deucalion-bench shapes --stock=bin/prometheus $(SHAPE_FLAGS)
else
	bin/deucalion-bench shapes --stock=bin/prometheus --skip=million --skip=files --parallel=5 --duration=1m
	bin/deucalion-bench shapes --stock=bin/prometheus --shape=million --warm-up=150s --duration=1m
	bin/deucalion-bench shapes --stock=bin/prometheus --shape=files --warm-up=30s --duration=30s
endif

# Only the part of "bench-all" that runs a simulated day; an hour; BENCH_FLAGS adds flags.
# The benchmark builds its own servers, with a fast clock.
bench-day:
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/ ./cmd/deucalion-bench
	bin/deucalion-bench day $(BENCH_FLAGS)

# Only the real exporters of "bench-shapes", with VictoriaMetrics as a second peer; 30 minutes; SHAPE_FLAGS adds flags.
bench-exporters: build
	$(STOCK)
	$(VICTORIA)
	bin/deucalion-bench shapes --stock=bin/prometheus --victoria=bin/victoria-metrics --repeat=1 --duration=2m $(SHAPE_FLAGS) \
	  $(addprefix --shape=,exporters exporters-large changing reordered timestamps openmetrics exemplars protobuf)

# Only the push workloads of "bench-shapes"; 8 minutes; SHAPE_FLAGS replaces the flags.
bench-senders: build
	$(STOCK)
	bin/deucalion-bench shapes --stock=bin/prometheus --shape=agents --shape=devices --shape=late $(or $(SHAPE_FLAGS),--parallel=5 --duration=1m)

# Only the part of "bench-all" that measures the highest rate of remote_write to a slow endpoint; 12 minutes; FORWARD_FLAGS adds flags.
bench-forward: build
	$(STOCK)
	bin/deucalion-bench forward --stock=bin/prometheus $(FORWARD_FLAGS)

# Only the part of "bench-all" that measures every kind of write, and the memory, disk space and restart of one node; BENCH_FLAGS adds flags to "beside".
bench-writes: build
	$(STOCK)
	$(VICTORIA)
	bin/deucalion-bench beside --stock=bin/prometheus --victoria=bin/victoria-metrics --duration=5s $(BENCH_FLAGS)
	bin/deucalion-bench compare --stock=bin/prometheus --duration=5s --rate=20000
	bin/deucalion-bench compare --stock=bin/prometheus --duration=5s --rate=5000 --batch=100
	bin/deucalion-bench writes --stock=bin/prometheus --victoria=bin/victoria-metrics

# Only the reads of "bench-all"; 15 minutes.
bench-queries: build
	$(STOCK)
	$(VICTORIA)
	bin/deucalion-bench dashboards --stock=bin/prometheus --victoria=bin/victoria-metrics --repeat=5
	bin/deucalion-bench refresh --stock=bin/prometheus --victoria=bin/victoria-metrics
	bin/deucalion-bench refresh --stock=bin/prometheus --victoria=bin/victoria-metrics --keep-alive --gzip
	bin/deucalion-bench reads --stock=bin/prometheus --victoria=bin/victoria-metrics

# Only the part of "bench-all" that starts and restarts a million series; 30 minutes; COLDSTART_FLAGS adds flags, such as --series and --cores.
bench-coldstart: build
	$(STOCK)
	bin/deucalion-bench coldstart --stock=bin/prometheus $(COLDSTART_FLAGS)

# Only the part of "bench-all" that runs one node with 1, 4 and 10 million series; 40 minutes and 16 GiB; CAPACITY_FLAGS adds flags, such as --memory.
bench-capacity: build
	bin/deucalion-bench capacity $(CAPACITY_FLAGS)

# Only the part of "bench-all" that measures churn and long histories.
bench-ageing: build
	$(GO) test -tags $(TAGS),remove_all_sd -timeout 0 -p 1 -run '^$$' -bench Ageing -benchtime 1x ./fsm ./history/store ./history/shipper

# Only the part of "bench-all" that compares raft-wal with raft-boltdb as the log store.
bench-logstores: build
	bin/deucalion-bench logstores --duration=5s

# Only the part of "bench-all" that measures the overhead of recording query costs and metric usage.
bench-recording: build
	$(GO) build -ldflags '$(LDFLAGS) -X github.com/deucaliondb/deucalion/server.unrecorded=true' -o bin/deucalion-unrecorded ./cmd/deucalion
	bin/deucalion-bench refresh --baseline=bin/deucalion-unrecorded --repeat=16

# Only the failovers of "bench-all"; 4 minutes; BENCH_FLAGS adds flags.
bench-failover: build
	bin/deucalion-bench failover $(BENCH_FLAGS)

# Measure the catch-up of a node that missed an hour and of a wiped node, with 2 GiB each; BENCH_FLAGS adds flags.
bench-catchup: build
	bin/deucalion-bench catchup $(BENCH_FLAGS)

# Measure a start, a node's replacement, backups, a restore and a cleanup with 5 GiB of blocks; BENCH_FLAGS adds flags.
bench-operations: build
	bin/deucalion-bench operations $(BENCH_FLAGS)

# Compare one-year queries on object storage with Prometheus, and with Thanos if DEUCALION_THANOS names its binary; BENCH_FLAGS adds flags.
bench-history: build
	$(STOCK)
	bin/deucalion-bench history --stock=bin/prometheus $(BENCH_FLAGS)
