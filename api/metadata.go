// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"maps"
	"net/http"
	"slices"

	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/internal/query/admission"
)

// metadata serves /api/v1/metadata. Prometheus reads the metadata from its scrape caches. Here it
// comes from the replicated state, so that every node returns the metadata that any node has
// ingested.
func (a *API) metadata(w http.ResponseWriter, r *http.Request) {
	limit, err := optionalInt(r, "limit")
	perMetric, errPer := optionalInt(r, "limit_per_metric")
	if err := cmp.Or(err, errPer); err != nil {
		respondError(w, badData(err))
		return
	}
	all := a.cfg.FSM.MetricMetadata()
	if metric := r.FormValue("metric"); metric != "" {
		maps.DeleteFunc(all, func(family string, _ []metadata.Metadata) bool { return family != metric })
	}
	out := limitMetadata(all, limit, perMetric)
	if err := admission.Reserve(r.Context(), metadataBytes(out)); err != nil {
		respondError(w, err)
		return
	}
	respond(w, out)
}

// metadataBytes estimates the memory needed for the metadata and its JSON encoding.
func metadataBytes(all map[string][]metadata.Metadata) (n int64) {
	for family, entries := range all {
		n += 256 + 4*int64(len(family))
		for _, e := range entries {
			n += 256 + 4*int64(len(e.Help)+len(e.Unit))
		}
	}
	return n
}

// limitMetadata returns the first limit metric families by name, with at most perMetric entries
// each. There is no limit if limit < 0 or perMetric < 1, respectively.
func limitMetadata(all map[string][]metadata.Metadata, limit, perMetric int) map[string][]metadata.Metadata {
	out := make(map[string][]metadata.Metadata, len(all))
	for _, family := range slices.Sorted(maps.Keys(all)) {
		if limit >= 0 && len(out) >= limit {
			break
		}
		entries := all[family]
		if perMetric > 0 && len(entries) > perMetric {
			entries = entries[:perMetric]
		}
		out[family] = entries
	}
	return out
}
