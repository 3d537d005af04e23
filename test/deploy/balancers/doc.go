// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package balancers runs the same clients and faults through HAProxy, nginx, Caddy, Traefik, a TCP
// balancer and round-robin DNS. It also tests the details of the shipped files, with fake nodes:
// they retry only what is safe to repeat, and HAProxy follows changed addresses.
package balancers
