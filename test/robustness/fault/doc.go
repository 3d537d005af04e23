// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package fault is a Jepsen-style fault injection suite. It runs a workload against real servers,
// injects one fault at a time, and checks the responses that clients received against the data that
// the servers hold.
//
// The servers are processes in network namespaces (system.go). The nemesis (nemesis.go and
// fault_*.go) injects the faults. The workload consists of package ledger and of registers
// (load_register.go). Run (run.go) combines them in epochs that each end with an audit, and returns
// a Report.
//
// Every run begins with two partitions that depose the leader (fault_depose.go), and fails unless
// its report shows their Effects. The lengths of later outages follow from the nodes' own timeouts
// (timeouts.go).
//
// A run is defined by its seed and its duration. The seed determines the faults and their order,
// but their timing relative to the workload depends on the machine.
package fault
