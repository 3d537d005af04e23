// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"encoding/json"
	"iter"
	"net/http"

	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// metadataSortBytes is the memory needed per record to sort the metadata.
const metadataSortBytes = 4

// metadata serves /api/v1/metadata. Prometheus reads the metadata from its scrape caches. Here it
// comes from the replicated state, so that every node returns the metadata that any node has
// ingested.
func (a *API) metadata(w http.ResponseWriter, r *http.Request) {
	limit, err := httpapi.OptionalInt(r, "limit")
	perMetric, errPer := httpapi.OptionalInt(r, "limit_per_metric")
	if err := cmp.Or(err, errPer); err != nil {
		httpapi.RespondError(w, httpapi.BadData(err))
		return
	}
	if metric := r.FormValue("metric"); metric != "" {
		writeMetadata(w, limit, perMetric, func(yield func(string, []metadata.Metadata) bool) {
			if list := a.cfg.FSM.FamilyMetadata(metric); len(list) > 0 {
				yield(metric, list)
			}
		})
		return
	}
	if err := readbudget.Reserve(r.Context(), metadataSortBytes*int64(a.cfg.FSM.MetadataCount())); err != nil {
		httpapi.RespondError(w, err)
		return
	}
	writeMetadata(w, limit, perMetric, a.cfg.FSM.AllMetadata())
}

// writeMetadata streams the first limit families, with at most perMetric entries each. There is no
// limit if limit < 0 or perMetric < 1, respectively.
func writeMetadata(w http.ResponseWriter, limit, perMetric int, all iter.Seq2[string, []metadata.Metadata]) {
	w.Header().Set("Content-Type", "application/json")
	const flushBytes = 32 << 10
	buf, n := []byte(`{"status":"success","data":{`), 0
	for family, list := range all {
		if n == limit {
			break
		}
		if n++; n > 1 {
			buf = append(buf, ',')
		}
		if perMetric > 0 {
			list = list[:min(len(list), perMetric)]
		}
		key, _ := json.Marshal(family) // Encoding strings never fails.
		value, _ := json.Marshal(list)
		buf = append(append(append(buf, key...), ':'), value...)
		if len(buf) < flushBytes {
			continue
		}
		if _, err := w.Write(buf); err != nil {
			return // The client has disconnected.
		}
		buf = buf[:0]
	}
	_, _ = w.Write(append(buf, "}}"...)) // This fails only if the client has disconnected.
}
