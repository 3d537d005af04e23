// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/backup"
)

func TestSkippedBlocksNameBothRemedies(t *testing.T) {
	var out strings.Builder
	printRestorePlan(&out, backup.Plan{Expired: 2, Retention: time.Hour})
	require.Contains(t, out.String(), "--storage.tsdb.retention.time")
	require.Contains(t, out.String(), "--storage.retention.policy-file")
}
