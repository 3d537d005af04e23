// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/golang/snappy"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/history/client"
)

// maxSeriesPerRequest limits the number of series in one remote-write request.
const maxSeriesPerRequest = 2000

// writeExemplarsAndMetadata restores exemplars and metric metadata. It uses remote write, because
// blocks hold neither.
func (t *restoreTarget) writeExemplarsAndMetadata(ctx context.Context, b *Backup) error {
	var series []prompb.TimeSeries
	for _, x := range b.Exemplars {
		s := prompb.TimeSeries{Labels: pbLabels(x.SeriesLabels)}
		for _, e := range x.Exemplars {
			s.Exemplars = append(s.Exemplars, prompb.Exemplar{
				Labels: pbLabels(e.Labels), Value: float64(e.Value), Timestamp: int64(e.Timestamp),
			})
		}
		series = append(series, s)
	}
	for some := range slices.Chunk(series, maxSeriesPerRequest) {
		if err := t.write(ctx, &prompb.WriteRequest{Timeseries: some}); err != nil {
			return fmt.Errorf("restore exemplars: %w", err)
		}
	}
	var known []prompb.MetricMetadata
	for family, all := range b.Metadata {
		for _, m := range all {
			known = append(known, prompb.MetricMetadata{
				MetricFamilyName: family, Help: m.Help, Unit: m.Unit, Type: prompb.FromMetadataType(model.MetricType(m.Type)),
			})
		}
	}
	if len(known) == 0 {
		return nil
	}
	if err := t.write(ctx, &prompb.WriteRequest{Metadata: known}); err != nil {
		return fmt.Errorf("restore metadata: %w", err)
	}
	return nil
}

func pbLabels(set model.LabelSet) (out []prompb.Label) {
	for name, value := range set {
		out = append(out, prompb.Label{Name: string(name), Value: string(value)})
	}
	slices.SortFunc(out, func(a, b prompb.Label) int { return strings.Compare(a.Name, b.Name) })
	return out
}

func (t *restoreTarget) write(ctx context.Context, w *prompb.WriteRequest) error {
	raw, err := w.Marshal()
	if err != nil {
		return err
	}
	return t.node.Do(ctx, func() error { return t.post(ctx, raw) })
}

func (t *restoreTarget) post(ctx context.Context, raw []byte) error {
	header := map[string]string{"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf"}
	resp, err := client.Do(ctx, t.node.url, http.MethodPost, "api/v1/write", header, bytes.NewReader(snappy.Encode(nil, raw)))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return fmt.Errorf("the samples are restored, but exemplars and metadata need the remote-write receiver; "+
			"start the node without --no-web.enable-remote-write-receiver and restore again: %w", client.ResponseError(resp))
	}
	if resp.StatusCode/100 != 2 {
		return client.ResponseError(resp)
	}
	return nil
}
