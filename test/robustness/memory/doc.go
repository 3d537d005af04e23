// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package memory runs the same loads against stock Prometheus and one Deucalion node under the same
// memory cap, and prints the outcomes as a Markdown table.
//
// If Prometheus serves a load, Deucalion must serve it too, with the same query results. Otherwise
// Deucalion must not crash, must give a reason for every rejection, must keep all acknowledged
// samples, and must serve another job within a minute after the load. A load counts as served only
// if its data can be queried back.
//
// The cap is a cgroup limit. Without permission to create a cgroup, the suite is skipped.
//
// With -short, the suite omits the slowest loads and does not restart the node.
//
// These environment variables configure a run:
//
//	DEUCALION_MEMORY_CAPS       caps in MiB; default "200,600,2048", or "200" with -short
//	DEUCALION_MEMORY_LEVELS     load sizes in percent of what Prometheus can just serve; default
//	                            "85,200", or "50,200" with -short
//	DEUCALION_MEMORY_PROFILES   directory for heap profiles of the node near its peak
package memory
