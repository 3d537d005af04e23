// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package alerts tests alerting across failures, with real nodes and Debian's Alertmanager. Each
// alert must cause exactly one notification, no matter which nodes are killed or stopped.
package alerts
