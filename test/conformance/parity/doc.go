// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package parity checks that a cluster scrapes and forwards what a stock Prometheus does.
//
// TestScripts gives both the same rules and the same sequence of scrape responses. It describes what
// each has stored, sent and logged as lines of text, and fails on a line that only one of them has,
// unless differences_test.go excuses that line with a reason.
//
// TestForwarding lets both send to remote_write endpoints that are slow or reject requests, through
// an outage, a failover and a reload. Every endpoint must catch up and get every sample, in at most
// maxRequestRatio times as many requests as from Prometheus. The metrics must show the true delay.
package parity
