// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/internal/expiry"
)

func TestSkippedBlocksNameBothRemedies(t *testing.T) {
	var out strings.Builder
	printRestorePlan(&out, backup.Plan{Expired: 2, Retention: time.Hour})
	require.Contains(t, out.String(), "--storage.tsdb.retention.time")
	require.Contains(t, out.String(), "--storage.retention.policy-file")
}

func TestRestoreSummaryNamesExceptions(t *testing.T) {
	for want, r := range map[string]backup.Result{
		"every sample of the source.":          {},
		"retention: samples before 1970-01-02": {ExpiredBefore: time.Unix(86400, 0)},
		"series: samples before 1970-01-02":    {Policy: expiry.Policy{{Cutoff: 86400_000}}},
		"possibly missing: 1 blocks":           {Gaps: []backup.Gap{{Blocks: make([]ulid.ULID, 1)}}},
		"finished with 1 accepted gaps":        {Unreadable: []error{io.ErrUnexpectedEOF}},
		"after the backup: 7 samples":          {Deleted: 7},
		"--ignore-later-deletes":               {MoreDeleted: true},
	} {
		var out strings.Builder
		printRestoreResult(&out, backup.Plan{}, r, time.Time{})
		require.Contains(t, out.String(), want)
	}
}
