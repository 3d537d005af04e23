// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
)

func TestInheritedMasks(t *testing.T) {
	record := func(created, deleted, lastSeen int64, discarded ...string) ownerRecord {
		return ownerRecord{
			Created: created, Deletes: []bucket.Mask{{Time: deleted}}, Origin: bucket.Origin{Time: lastSeen}, Discarded: discarded,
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

func TestMissingMasks(t *testing.T) {
	mask := func(index uint64, record string) bucket.Mask {
		m := bucket.Mask{Time: 5, Record: record}
		m.Index = index
		return m
	}
	for name, x := range map[string]struct {
		source    string
		backup    bucket.Mask
		discarded []string
		want      []bucket.Mask
	}{
		"the record lags":         {"old", mask(2, ""), nil, []bucket.Mask{mask(2, "a")}},
		"the source inherited it": {"successor", mask(2, "a"), nil, []bucket.Mask{mask(2, "a")}},
		"already inherited":       {"old", mask(1, ""), nil, nil},
		"another bucket":          {"elsewhere", mask(2, ""), nil, nil},
		"discarded":               {"old", mask(2, ""), []string{"a"}, nil},
	} {
		c := bucket.Catalog{InheritedMasks: []bucket.Mask{mask(1, "a")}}
		c.Created, c.Review.Discarded = 10, x.discarded
		records := map[string]ownerRecord{"a": {Origin: bucket.Origin{Cluster: "old"}}}
		require.ElementsMatch(t, x.want, missingMasks(c, records, x.source, []bucket.Mask{x.backup}), name)
	}
}
