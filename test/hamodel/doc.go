// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package hamodel is the model test of HA deduplication. It contains only tests.
//
// A seed determines a scenario: targets, two or three Prometheus replicas that scrape them and
// evaluate rules, and faults that always leave one replica healthy. The replicas write to a state
// machine through sharded queues, in simulated time. PromQL results, both during the run and
// afterwards, must match those of a reference replica that never fails.
//
//	DEUCALION_SEED=7 go test -v ./test/hamodel    # repeat one seed
//	DEUCALION_RUNS=500 go test ./test/hamodel     # run more seeds
//
// About 3% of all seeds deviate from the reference. Because the rules of the election are frozen
// (frozen_test.go), such a seed is pinned with the limit that explains it (deviations_test.go).
//
// All times are milliseconds since the start of the run.
package hamodel
