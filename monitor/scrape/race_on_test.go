// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build race

package scrape_test

// raceDetector reports whether the race detector, which slows tests down tenfold, is enabled.
const raceDetector = true
