// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
)

// The warnings of a query are also the errors of a remote read.
func TestInvalidMetaOfAnotherClusterAffectsNoQuery(t *testing.T) {
	const start = `{"ulid":"ID","minTime":0,"maxTime":1,"compaction":{"sources":["ID"]},`
	id, other := ulid.MustNew(uint64(hour), nil), ulid.MustNew(1, nil)
	for name, c := range map[string]struct {
		meta  string
		warns bool
	}{
		"truncated":              {meta: start + `"thanos":{"labels":{"cluster":"us"},"files":[{"rel_`},
		"newer version":          {meta: start + `"version":2,"thanos":{"labels":{"cluster":"us"}}}`},
		"wrong type":             {meta: start + `"version":"1","thanos":{"labels":{"cluster":"us"}}}`},
		"this cluster's labels":  {meta: start + `"thanos":{"labels":{"cluster":"eu"},"files":[`, warns: true},
		"with a replica label":   {meta: start + `"thanos":{"labels":{"cluster":"eu","replica":"a"},`, warns: true},
		"truncated in labels":    {meta: start + `"thanos":{"labels":{"a":"b",`, warns: true},
		"no labels":              {meta: start + `"version":2,"thanos":{"labels":{}}}`, warns: true},
		"meta of another block":  {meta: `{"ulid":"` + other.String() + `","thanos":{"labels":{"cluster":"us"}}}`, warns: true},
		"overwritten with zeros": {meta: "\x00\x00", warns: true},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			text := strings.ReplaceAll(c.meta, "ID", id.String())
			require.NoError(t, h.objects.Upload(t.Context(), id.String()+"/meta.json", strings.NewReader(text)))
			self := identityOf(h.opts, h.get(), h.labels)
			require.NoError(t, h.observe(t.Context(), h.get(), self))
			require.Error(t, h.listing.seen[id].badMeta)
			h.edit(func(e *edit) {
				r := &review{edit: e, identity: self, seen: h.listing.seen, logger: h.opts.Logger}
				r.run()
			})
			require.Equal(t, c.warns, len(catalogGaps(h.get(), 0, hour)) > 0)
		})
	}
}
