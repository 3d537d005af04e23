// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRecordWithoutFirstDue(t *testing.T) {
	first, latest := outage{time.Unix(10, 0), time.Unix(20, 0)}, outage{time.Unix(30, 0), time.Unix(40, 0)}
	r := outageRecord{Outages: []outage{first, latest}}
	require.Zero(t, migrateRecord(r).FirstDue)
	r.RulesDue = true
	require.Equal(t, latest, migrateRecord(r).FirstDue)
	r.FirstDue = first
	require.Equal(t, first, migrateRecord(r).FirstDue)
}
