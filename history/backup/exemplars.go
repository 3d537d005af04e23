// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/snappy"
	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/history/client"
)

const restoreMetadataPath = "api/v1/admin/tsdb/restore_metadata"

// writeLimit is the size of one request with exemplars or metadata. It is far below the server's
// limit for the body, because a node with little memory rejects smaller requests too.
var writeLimit = BatchSize{Count: 1000, Bytes: 1 << 20}

// maxExemplarBytes limits the size of a backup's exemplars as JSON, because they are part of the
// manifest, which every command reads into memory.
var maxExemplarBytes int64 = 256 << 20

// exemplarAges are the time ranges that a backup tries in turn if not all exemplars fit.
var exemplarAges = []time.Duration{6 * time.Hour, time.Hour, 10 * time.Minute, time.Minute}

var errTooManyExemplars = errors.New("too many exemplars")

// newestExemplars returns all exemplars, or only recent ones if there are too many. Their number
// must not fail the backup, because the samples would then have no backup either.
func (t *backupRun) newestExemplars(ctx context.Context) ([]Exemplars, error) {
	all, cause := t.node.readExemplars(ctx, time.Unix(0, 0))
	if !errors.Is(cause, errTooManyExemplars) {
		return all, cause
	}
	for _, age := range exemplarAges {
		recent, err := t.node.readExemplars(ctx, time.Now().Add(-age))
		if errors.Is(err, errTooManyExemplars) {
			continue
		}
		if err != nil {
			return nil, err
		}
		t.logger.Warn("The backup leaves out older exemplars", "older_than", model.Duration(age), "err", cause)
		return recent, nil
	}
	t.logger.Warn("The backup leaves out all exemplars", "err", cause)
	return nil, nil
}

// readExemplars returns the exemplars from start on. The error wraps errTooManyExemplars if they
// exceed maxExemplarBytes, or if the node lacks the memory to send them.
func (n *node) readExemplars(ctx context.Context, start time.Time) ([]Exemplars, error) {
	end := time.Now().Add(time.Hour)
	at := n.api.WithQuery(url.Values{
		"query": {`{__name__=~".+"}`},
		"start": {client.Seconds(start.UnixMilli())},
		"end":   {client.Seconds(end.UnixMilli())},
	})
	var all client.Response[[]Exemplars]
	var refusal error
	err := n.Do(ctx, func() error {
		resp, err := client.Do(ctx, at, http.MethodGet, "api/v1/query_exemplars", nil, nil)
		if err != nil {
			return err
		}
		all, err = client.ReadResponseUpTo[[]Exemplars](resp, maxExemplarBytes)
		if isMemoryShortage(err) {
			refusal = err // A retry would make the node flush again, and is unlikely to fit.
			return nil
		}
		return err
	})
	switch {
	case refusal != nil:
		return nil, fmt.Errorf("%w: %w", errTooManyExemplars, refusal)
	case errors.Is(err, client.ErrTooLarge):
		return nil, fmt.Errorf("%w: they take more than %d MiB", errTooManyExemplars, maxExemplarBytes>>20)
	case err != nil:
		return nil, err
	}
	return *all.Data, nil
}

// isMemoryShortage reports whether a node has refused a read that can never fit in its memory, or that
// has waited for memory in vain. On a full node, ingestion may hold that memory at all times.
func isMemoryShortage(err error) bool {
	status, ok := errors.AsType[*client.StatusError](err)
	if !ok {
		return false
	}
	waitedInVain := status.Code == http.StatusServiceUnavailable && status.Type == string(v1.ErrTimeout)
	return waitedInVain || status.Code == http.StatusUnprocessableEntity
}

// writeExemplarsAndMetadata restores exemplars and metric metadata. It uses the format of remote
// write, because blocks hold neither.
func (t *restoreTarget) writeExemplarsAndMetadata(ctx context.Context, exemplars []Exemplars, metadata map[string][]v1.Metadata) error {
	seriesSize := func(s prompb.TimeSeries) BatchSize {
		return BatchSize{Count: len(s.Exemplars), Bytes: int64(s.Size())}
	}
	for _, some := range SplitBatches(pbExemplars(exemplars), writeLimit, seriesSize) {
		if err := t.write(ctx, &prompb.WriteRequest{Timeseries: some}); err != nil {
			return fmt.Errorf("restore exemplars: %w", err)
		}
	}
	var known []prompb.MetricMetadata
	for family, all := range metadata {
		for _, m := range all {
			known = append(known, prompb.MetricMetadata{
				MetricFamilyName: family, Help: m.Help, Unit: m.Unit, Type: prompb.FromMetadataType(model.MetricType(m.Type)),
			})
		}
	}
	metadataSize := func(m prompb.MetricMetadata) BatchSize { return BatchSize{Count: 1, Bytes: int64(m.Size())} }
	for _, some := range SplitBatches(known, writeLimit, metadataSize) {
		if err := t.write(ctx, &prompb.WriteRequest{Metadata: some}); err != nil {
			return fmt.Errorf("restore metadata: %w", err)
		}
	}
	return nil
}

// pbExemplars converts exemplars. A series that has too many for one request appears several times.
func pbExemplars(all []Exemplars) (series []prompb.TimeSeries) {
	for _, x := range all {
		ls := pbLabels(x.SeriesLabels)
		for some := range slices.Chunk(x.Exemplars, writeLimit.Count) {
			s := prompb.TimeSeries{Labels: ls}
			for _, e := range some {
				s.Exemplars = append(s.Exemplars, prompb.Exemplar{
					Labels: pbLabels(e.Labels), Value: float64(e.Value), Timestamp: int64(e.Timestamp),
				})
			}
			series = append(series, s)
		}
	}
	return series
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
	body := snappy.Encode(nil, raw)
	header := map[string]string{"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf"}
	return t.node.Do(ctx, func() error {
		return client.Discard(client.Do(ctx, t.node.api, http.MethodPost, restoreMetadataPath, header, bytes.NewReader(body)))
	})
}
