// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package differential compares our query engine with Prometheus's, in one process, on random
// samples and queries. DEUCALION_SEED repeats a seed, and each query is a numbered subtest:
//
//	DEUCALION_SEED=7 go test -run 'TestRandomQueries/./^123$' ./test/conformance/differential
//
// Prometheus returns many intermediate results in map order, which decides ties, rounding and some
// error texts. The generator tracks where that happens (see traits), and only builds queries whose
// compared parts do not depend on it. Nothing is retried.
//
// BenchmarkWorstQuery compares the CPU time of such queries. Run it with -benchtime 1x.
package differential
