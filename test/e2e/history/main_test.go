// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package history_test has end-to-end tests of long-term storage, backup and restore, and the
// migration of Prometheus data directories. The tests run real processes.
package history_test

import (
	"testing"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
