// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package ruler evaluates rules and sends alerts to Alertmanagers on the leader, using Prometheus's
// rules and notifier packages.
//
// The leader stores the progress of each rule group and the active alerts in the replicated
// key-value store, so the next leader continues where it stopped (state.go, resume.go). In this
// package, a "slot" is a timestamp at which a group is scheduled to be evaluated.
//
// A fault of the leader alone does not stop alerting: the leader sends alerts through other nodes
// if it has to (relay.go), and compares its rules with theirs (majority.go).
//
// Rules on pushed series are paused during an outage (outage.go).
//
// Groups come from the rule files and from the replicated state (stored.go).
package ruler
