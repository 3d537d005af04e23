// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

// Package runbook_test follows docs/how-to/recovery.md and docs/how-to/nodes.md with
// real processes. Each test takes its commands from the page, and compares every sample afterward.
// The history is older than the default retention, and new or wiped nodes get no settings, so a
// default that takes effect costs samples.
package runbook_test

import (
	"testing"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
