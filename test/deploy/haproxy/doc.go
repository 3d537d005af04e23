// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package haproxy tests the load balancer of deploy/compose in front of three real nodes, which are
// killed, paused and partitioned under load.
package haproxy
