// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ledger

import (
	"fmt"
	"strings"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// addExtras adds an exemplar for the first series to a request, and metadata for a metric family
// that only this writer uses. Both contain an ID that is unique to the request. The family name
// changes over time, because the state machine keeps only eight metadata entries per family.
func (l *Ledger) addExtras(b *batch, w *prompb.WriteRequest) {
	s := b.series[0]
	b.trace = fmt.Sprintf("%s-%d-%d", l.run, s.number, b.from)
	w.Timeseries[0].Exemplars = []prompb.Exemplar{{
		Labels: client.Labels("trace_id", b.trace), Value: s.value(b.from), Timestamp: s.times[b.to-1],
	}}
	w.Metadata = []prompb.MetricMetadata{{
		MetricFamilyName: fmt.Sprintf("%s_writer_%d_%d", l.run, s.number, b.from/8), Type: prompb.MetricMetadata_GAUGE, Help: b.trace, Unit: "samples",
	}}
}

// CheckExtras checks that a server's exemplar and metadata responses contain those of the last
// acknowledged request. Earlier ones may have been evicted. It returns nil if both are present.
func (l *Ledger) CheckExtras(exemplars, metadata string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.trace == "" {
		return nil // Nothing was acknowledged.
	}
	var out []string
	for kind, response := range map[string]string{"exemplar": exemplars, "metadata": metadata} {
		if !strings.Contains(response, `"`+l.trace+`"`) {
			out = append(out, fmt.Sprintf("acknowledged %s lost: %q", kind, l.trace))
		}
	}
	return out
}
