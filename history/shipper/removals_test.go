// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

func TestRemovalsAccumulate(t *testing.T) {
	meta := func(o bucket.Origin) *bucket.Meta {
		m := &bucket.Meta{Thanos: bucket.Thanos{Source: "sidecar"}}
		o.Version = bucket.OriginVersion
		m.Thanos.Extensions.Origin, m.Compaction.Sources = &o, make([]ulid.ULID, 2)
		return m
	}
	rule := func(job string, cutoff int64) expiry.Policy {
		return expiry.Policy{{Matchers: []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "job", job)}, Cutoff: cutoff}}
	}
	inputs := []*bucket.Meta{
		meta(bucket.Origin{Cluster: "a", Index: 10}),
		meta(bucket.Origin{Cluster: "other", Index: 999}),
		meta(bucket.Origin{Cluster: "a", Index: 40, Removals: &bucket.Removals{
			NewestDelete: 20, Expired: map[uint64]expiry.Policy{30: rule("reverted", 5), 40: rule("debug", 5)},
		}}),
	}
	c := bucket.Catalog{Expiry: storage.NewExpiry(rule("debug", 7))}
	x, at := span{0, 10, []bucket.Block{{MaxTime: 10, Index: 40}}}, bucket.Origin{Cluster: "a", Index: 60}
	want := &bucket.Removals{KnownAfter: 10, NewestDelete: 20, Expired: map[uint64]expiry.Policy{30: rule("reverted", 5), 60: rule("debug", 7)}}
	require.Equal(t, want, removalsOf(c, x, inputs, at))

	c.Masks = make([]bucket.Mask, 1)
	c.Masks[0].Index, c.Masks[0].Selectors = 50, [][]*labels.Matcher{rule("gone", 0)[0].Matchers}
	want.NewestDelete = 50
	require.Equal(t, want, removalsOf(c, x, inputs, at))
}
