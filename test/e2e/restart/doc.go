// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package restart tests that a rolling restart of a healthy cluster gives operators no reason to
// worry: no shipped alert fires, and neither the logs nor "deucalion peers" report a fault.
package restart
