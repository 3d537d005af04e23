// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestIsUsualExpiry(t *testing.T) {
	const hour, day = time.Hour, 24 * time.Hour
	// The times are ages at the migration.
	for name, c := range map[string]struct {
		retention, oldest, blocksEnd time.Duration
		added, usual                 bool
	}{
		"the largest block of 15 days":    {retention: 15 * day, oldest: 16*day + 12*hour, blocksEnd: 3 * hour, usual: true},
		"the largest block of five years": {retention: 1825 * day, oldest: 1856 * day, blocksEnd: hour, usual: true},
		"the smallest block":              {retention: 6 * hour, oldest: 11 * hour, blocksEnd: 3 * hour, usual: true},
		"a pause of one night":            {retention: 15 * day, oldest: 17 * day, blocksEnd: 15 * hour, usual: true},
		"a forgotten retention":           {retention: 15 * day, oldest: 17 * day, blocksEnd: hour},
		"five years instead of six":       {retention: 1825 * day, oldest: 1860 * day, blocksEnd: hour},
		"a snapshot of last week":         {retention: 15 * day, oldest: 22 * day, blocksEnd: 7 * day},
		"a backfill that starts too soon": {retention: 15 * day, oldest: 15*day + hour, blocksEnd: hour, added: true},
		"a backfill that expires later":   {retention: 15 * day, oldest: 14 * day, blocksEnd: hour, added: true, usual: true},
	} {
		const migratedAt = 1_800_000_000_000
		r := record{MinTime: migratedAt - c.oldest.Milliseconds(), MigratedAt: migratedAt, Added: c.added}
		require.Equal(t, c.usual, isUsualExpiry(r, migratedAt-c.blocksEnd.Milliseconds(), c.retention.Milliseconds()), name)
	}
}
