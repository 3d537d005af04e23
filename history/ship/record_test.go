// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ship

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
)

func TestInheritedMasks(t *testing.T) {
	record := func(created, deleted, lastSeen int64, discarded ...string) ownerRecord {
		return ownerRecord{
			Created: created, Deletes: []catalog.Mask{{Time: deleted}}, Origin: bucket.Origin{Time: lastSeen}, Discarded: discarded,
		}
	}
	type records = map[string]ownerRecord
	for name, x := range map[string]struct {
		records records
		want    []string
	}{
		"predecessors":                         {records{"a": record(1, 2, 3), "b": record(4, 5, 6)}, []string{"a", "b"}},
		"trial alongside production":           {records{"prod": record(1, 5, 9), "trial": record(2, 3, 4)}, []string{"prod"}},
		"discarded by the second":              {records{"a": record(1, 2, 3), "b": record(4, 5, 6, "a")}, []string{"b"}},
		"delete after the cluster was created": {records{"a": record(1, 11, 12)}, nil},
	} {
		var have []string
		for _, m := range inheritedMasks(x.records, 10) {
			have = append(have, m.Record)
		}
		require.Equal(t, x.want, have, name)
	}
}
