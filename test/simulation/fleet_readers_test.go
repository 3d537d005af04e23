// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/klauspost/compress/snappy"
	commonmodel "github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"google.golang.org/protobuf/proto"

	"github.com/deucaliondb/deucalion/api/storepb"
)

const (
	// All readers select the series of the frequent exporters that have these names.
	readNames    = "fleet_value|fleet_incident|fleet_alarm"
	readSelector = `{fleet="frequent",__name__=~"` + readNames + `"}`
	readRange    = 5 * time.Minute
	// federationInterval is no multiple of a scrape interval, so that the reads meet all phases.
	federationInterval = 47 * time.Second
)

// fleetSeries identifies a series of the fleet, whatever external labels a reader adds.
type fleetSeries struct{ instance, name, incident string }

func fleetSeriesOf(get func(label string) string) fleetSeries {
	return fleetSeries{get("instance"), get("__name__"), get("incident")}
}

// fleetReader is a way to read samples through the API. read returns an error if the response is one,
// or has a warning.
type fleetReader struct {
	name    string
	instant bool // Whether it returns only the newest sample of each series that has not ended.
	read    func(readCall) (map[fleetSeries][]sample, error)
}

var (
	federation = fleetReader{"federation", true, readCall.federate}
	allReaders = []fleetReader{
		federation,
		{"instant query", true, func(c readCall) (map[fleetSeries][]sample, error) { return c.query(readSelector) }},
		{"range query", false, func(c readCall) (map[fleetSeries][]sample, error) {
			return c.query(fmt.Sprintf("%s[%s]", readSelector, readRange))
		}},
		{"remote read", false, readCall.remoteRead},
		{"Store API", false, readCall.storeSeries},
	}
)

// fleetAnswer is the response of a node to a reader.
type fleetAnswer struct {
	fleetReader
	node   *machine
	at     time.Time
	series map[fleetSeries][]sample
	err    error
}

func (a fleetAnswer) String() string {
	return fmt.Sprintf("%s on %s at %s", a.name, a.node.id, clockTime(a.at))
}

// federateRegularly reads from the nodes in turn until ctx is canceled, like a global Prometheus.
// Like the shipped load balancers, it reads from a node that is not ready only if none is.
func (f *fleet) federateRegularly(ctx context.Context) {
	isReady := func(m *machine) bool {
		return m.use(func(p *process) error { return p.cluster.Ready() }) == nil
	}
	for turn := 0; ctx.Err() == nil; turn++ {
		pause(ctx, federationInterval)
		if m := f.w.machines[turn%len(f.w.machines)]; isReady(m) || !slices.ContainsFunc(f.w.machines, isReady) {
			f.read(ctx, m, federation)
		}
	}
}

// read records the answers of m, unless it is down. A node that is not ready gets the headers with
// which the shipped load balancers fall back to an island.
func (f *fleet) read(ctx context.Context, m *machine, readers ...fleetReader) {
	for _, reader := range readers {
		_ = m.use(func(p *process) error {
			ctx, cancel := context.WithTimeout(ctx, clientTimeout)
			defer cancel()
			header := http.Header{"X-Deucalion-Consistency": {"bounded"}}
			if p.cluster.Ready() != nil {
				header = http.Header{"X-Deucalion-Consistency": {"local"}, "X-Deucalion-Fallback": {"island"}}
			}
			a := fleetAnswer{fleetReader: reader, node: m, at: time.Now()}
			a.series, a.err = reader.read(readCall{ctx, p, header})
			if errors.Is(a.err, errMalformed) {
				f.w.Errorf("%s: %v", a, a.err)
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			f.answers = append(f.answers, a)
			return nil
		})
	}
}

var errMalformed = errors.New("malformed response")

func malformed(err error) error { return fmt.Errorf("%w: %w", errMalformed, err) }

// readCall is one request of a reader.
type readCall struct {
	ctx    context.Context
	p      *process
	header http.Header
}

func (c readCall) do(method, uri string, body []byte) ([]byte, error) {
	response := c.p.call(c.ctx, method, uri, c.header, bytes.NewReader(body))
	if response.Code != http.StatusOK {
		return nil, fmt.Errorf("status %d: %s", response.Code, response.Body)
	}
	if status := response.Header().Get("Grpc-Status"); status != "" && status != "0" {
		return nil, fmt.Errorf("gRPC status %s: %s", status, response.Header().Get("Grpc-Message"))
	}
	return response.Body.Bytes(), nil
}

func (c readCall) federate() (map[fleetSeries][]sample, error) {
	body, err := c.do(http.MethodGet, "/federate?match[]="+url.QueryEscape(readSelector), nil)
	if err != nil {
		return nil, err
	}
	out := map[fleetSeries][]sample{}
	parser := textparse.NewPromParser(body, labels.NewSymbolTable(), false)
	for {
		kind, err := parser.Next()
		switch {
		case errors.Is(err, io.EOF):
			return out, nil
		case err != nil:
			return nil, malformed(err)
		case kind == textparse.EntrySeries:
			var ls labels.Labels
			parser.Labels(&ls)
			_, t, v := parser.Series()
			out[fleetSeriesOf(ls.Get)] = []sample{{*t, v}}
		}
	}
}

func (c readCall) query(expr string) (map[fleetSeries][]sample, error) {
	body, err := c.do(http.MethodGet, "/api/v1/query?query="+url.QueryEscape(expr), nil)
	if err != nil {
		return nil, err
	}
	var response struct {
		Warnings []string
		Data     struct{ Result json.RawMessage }
	}
	if err := json.Unmarshal(body, &response); err != nil {
		return nil, malformed(err)
	}
	if len(response.Warnings) > 0 {
		return nil, fmt.Errorf("warnings: %q", response.Warnings)
	}
	var result []struct {
		Metric map[string]string
		Value  *commonmodel.SamplePair
		Values []*commonmodel.SamplePair
	}
	if err := json.Unmarshal(response.Data.Result, &result); err != nil {
		return nil, malformed(err)
	}
	out := map[fleetSeries][]sample{}
	for _, series := range result {
		key := fleetSeriesOf(func(label string) string { return series.Metric[label] })
		for _, s := range append(series.Values, series.Value) {
			if s != nil {
				out[key] = append(out[key], sample{int64(s.Timestamp), float64(s.Value)})
			}
		}
	}
	return out, nil
}

func (c readCall) remoteRead() (map[fleetSeries][]sample, error) {
	request, err := (&prompb.ReadRequest{Queries: []*prompb.Query{{
		StartTimestampMs: time.Now().Add(-readRange).UnixMilli(), EndTimestampMs: time.Now().UnixMilli(),
		Matchers: []*prompb.LabelMatcher{
			{Name: "fleet", Value: "frequent"}, {Type: prompb.LabelMatcher_RE, Name: "__name__", Value: readNames},
		},
	}}}).Marshal()
	if err != nil {
		return nil, malformed(err)
	}
	body, err := c.do(http.MethodPost, "/api/v1/read", snappy.Encode(nil, request))
	if err != nil {
		return nil, err
	}
	var response prompb.ReadResponse
	body, err = snappy.Decode(nil, body)
	if err := errors.Join(err, response.Unmarshal(body)); err != nil {
		return nil, malformed(err)
	}
	out := map[fleetSeries][]sample{}
	var builder labels.ScratchBuilder
	for _, series := range response.Results[0].Timeseries {
		key := fleetSeriesOf(series.ToLabels(&builder, nil).Get)
		for _, s := range series.Samples {
			out[key] = append(out[key], sample{s.Timestamp, s.Value})
		}
	}
	return out, nil
}

// grpcPrefix is the size of the compression flag and the length that precede a gRPC message.
const grpcPrefix = 5

// storeSeries calls the Thanos Store API. It frames the messages itself, because the handler is
// called without a connection.
func (c readCall) storeSeries() (map[fleetSeries][]sample, error) {
	request, err := proto.Marshal(&storepb.SeriesRequest{
		MinTime: time.Now().Add(-readRange).UnixMilli(), MaxTime: time.Now().UnixMilli(),
		Matchers: []*storepb.LabelMatcher{
			{Name: "fleet", Value: "frequent"}, {Type: storepb.LabelMatcher_RE, Name: "__name__", Value: readNames},
		},
	})
	if err != nil {
		return nil, malformed(err)
	}
	c.header.Set("Content-Type", "application/grpc")
	prefix := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(request)))
	body, err := c.do(http.MethodPost, storepb.Store_Series_FullMethodName, append(prefix, request...))
	if err != nil {
		return nil, err
	}
	out := map[fleetSeries][]sample{}
	for len(body) > 0 {
		end := grpcPrefix + binary.BigEndian.Uint32(body[1:])
		var response storepb.SeriesResponse
		if err := proto.Unmarshal(body[grpcPrefix:end], &response); err != nil {
			return nil, malformed(err)
		}
		if response.GetSeries() == nil {
			return nil, fmt.Errorf("warning: %v", &response)
		}
		if err := addStoreSeries(out, response.GetSeries()); err != nil {
			return nil, malformed(err)
		}
		body = body[end:]
	}
	return out, nil
}

// addStoreSeries decodes the chunks of a series. Like Thanos Query, it skips the part of a chunk that
// overlaps an earlier one.
func addStoreSeries(to map[fleetSeries][]sample, series *storepb.Series) error {
	byName := map[string]string{}
	for _, l := range series.GetLabels() {
		byName[l.GetName()] = l.GetValue()
	}
	key := fleetSeriesOf(func(label string) string { return byName[label] })
	newest := int64(math.MinInt64)
	for _, encoded := range series.GetChunks() {
		chunk, err := chunkenc.FromData(chunkenc.EncXOR, encoded.GetRaw().GetData())
		if err != nil {
			return err
		}
		for it := chunk.Iterator(nil); it.Next() == chunkenc.ValFloat; {
			t, v := it.At()
			if t > newest {
				to[key], newest = append(to[key], sample{t, v}), t
			}
		}
	}
	return nil
}
