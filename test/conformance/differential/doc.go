// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package differential compares our query engine with Prometheus's, in one process, on random
// samples and queries. SEED repeats a seed, and each query is a numbered subtest:
//
//	make test-conformance SEED=7 RUN='TestRandomQueries/./^123$'
//
// Prometheus returns many intermediate results in map order, which decides ties, rounding and some
// error texts. The generator tracks where that happens (see traits), and only builds queries whose
// compared parts do not depend on it. Nothing is retried.
//
// BenchmarkWorstQuery compares the CPU time of such queries. Run it with -benchtime 1x.
package differential
