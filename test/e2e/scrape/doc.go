// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package scrape tests scrape sharding with real processes. Three nodes scrape 500 targets while
// one node is killed and restarted and another is stopped, and one target with 500,000 series.
package scrape
