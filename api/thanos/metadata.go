// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"net/url"
	"strconv"

	"github.com/deucaliondb/deucalion/api/sidecarpb"
)

// MetricMetadata sends the type, help and unit of metric families.
func (s *server) MetricMetadata(r *sidecarpb.MetadataRequest, out sidecarpb.Metadata_MetricMetadataServer) error {
	c := call[sidecarpb.MetadataResponse]{
		out: out, partial: r.GetPartialResponse(),
		warning: func(text string) *sidecarpb.MetadataResponse { return &sidecarpb.MetadataResponse{Warning: text} },
	}
	params := url.Values{"metric": {r.GetMetric()}, "limit": {strconv.Itoa(int(r.GetLimit()))}}
	return c.get(s.api, "/api/v1/metadata", params, func() {
		batch := map[string]*sidecarpb.Family{}
		flush := func() {
			c.send(&sidecarpb.MetadataResponse{Metadata: &sidecarpb.MetadataBatch{Families: batch}})
			batch = map[string]*sidecarpb.Family{}
		}
		c.eachField(func(name string) {
			if len(batch) == batchSize {
				flush()
			}
			batch[name] = &sidecarpb.Family{}
			c.read(&batch[name].Entries)
		})
		flush()
	})
}
