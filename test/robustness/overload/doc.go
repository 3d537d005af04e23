// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package overload runs three nodes and a stock Prometheus under equal CPU quotas, with the same
// targets and rules. It checks that a disturbance ends when its cause ends, at a load that
// Prometheus serves. It also checks that discovery and reloads cannot starve a cluster.
//
// The quota follows from the CPU time that Prometheus needs for the load, so the suite does not
// depend on the speed of the machine. It is skipped where it cannot create cgroups, which usually
// needs root.
package overload
