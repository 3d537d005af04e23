// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package crashloop tests crash-loop protection. A failpoint crashes any node that runs a
// certain scrape, rule or query. At most two nodes may crash before the cluster quarantines that
// work and continues without it.
package crashloop
