// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shapes

import (
	"bytes"
	"compress/gzip"
	_ "embed"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"google.golang.org/protobuf/encoding/protodelim"
)

// testdata/README.md describes the recordings.
var (
	//go:embed testdata/node_exporter.pb.zst
	nodeRecording []byte
	//go:embed testdata/prometheus.pb.zst
	prometheusRecording []byte
)

// prometheusEvery says that one of so many targets is a Prometheus. The others are node exporters.
const prometheusEvery = 5

func isPrometheus(target int) bool { return target%prometheusEvery == 0 }

// response is the content of one scrape.
type response []*dto.MetricFamily

// readRecording returns the successive responses of an exporter.
func readRecording(compressed []byte) (responses []response, _ error) {
	raw, err := zstd.DecodeTo(nil, compressed)
	if err != nil {
		return nil, err
	}
	for r := bytes.NewReader(raw); r.Len() > 0; {
		family := &dto.MetricFamily{}
		if err := protodelim.UnmarshalFrom(r, family); err != nil {
			return nil, err
		}
		// All responses begin with the same family.
		if len(responses) == 0 || family.GetName() == responses[0][0].GetName() {
			responses = append(responses, nil)
		}
		last := len(responses) - 1
		responses[last] = append(responses[last], family)
	}
	return responses, nil
}

// hostLabels maps recorded label values to those of a target. No two node exporters have the same
// lines, as in a real fleet, so a scraper gains nothing by sharing whole responses among targets.
func hostLabels(target int) map[string]string {
	disk := []string{"vda", "sda", "nvme0n1", "xvda"}[target%4]
	return map[string]string{
		"vda":               disk,
		"/dev/vda":          "/dev/" + disk,
		"eth0":              []string{"eth0", "ens5", "enp3s0f0"}[target%3],
		"00:00:5e:00:53:01": fmt.Sprintf("02:00:00:00:%02x:%02x", target/256, target%256),
		"vm":                fmt.Sprint("host-", target),
		"6.1.0-9-amd64":     fmt.Sprintf("6.1.0-%d-amd64", 7+target%7),
		"1.5.0":             fmt.Sprint("1.5.", target%2),
		"3.16.0":            fmt.Sprint("3.16.", target%3),
	}
}

// replay serves recorded responses in a cycle, and advances by one in each Interval. It shares the
// machine with the servers, so it renders and compresses all bodies in advance. Only bodies with
// timestamps are rendered on request, because old timestamps would be rejected.
type replay struct {
	variant          variant
	node, prometheus []response
	bodies           [][][]byte // By target and position in the cycle.

	mu   sync.Mutex // Protects zip and the contents of the responses, which render modifies.
	zip  *gzip.Writer
	host map[*dto.LabelPair]string // The recorded values of the labels that hostLabels replaces.
}

func newReplay(s Shape) (*replay, error) {
	node, errNode := readRecording(nodeRecording)
	prometheus, errPrometheus := readRecording(prometheusRecording)
	if err := errors.Join(errNode, errPrometheus); err != nil {
		return nil, fmt.Errorf("read recorded responses: %w", err)
	}
	r := &replay{variant: s.variant, node: node, prometheus: prometheus, zip: gzip.NewWriter(nil), host: map[*dto.LabelPair]string{}}
	if err := errors.Join(s.variant.apply(node), s.variant.apply(prometheus)); err != nil {
		return nil, err
	}
	r.bodies = make([][][]byte, s.targets)
	for target := range r.bodies {
		for position := range r.responses(target) {
			body, err := r.render(target, position)
			if err != nil {
				return nil, err
			}
			r.bodies[target] = append(r.bodies[target], body)
		}
	}
	return r, nil
}

func (r *replay) responses(target int) []response {
	if isPrometheus(target) {
		return r.prometheus
	}
	return r.node
}

// render returns a compressed body.
func (r *replay) render(target, position int) ([]byte, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var timestamp *int64
	if r.variant == timestamps {
		timestamp = new(time.Now().UnixMilli())
	}
	labels := hostLabels(target)
	var text, body bytes.Buffer
	encoder := expfmt.NewEncoder(&text, r.variant.format())
	for _, family := range r.responses(target)[position] {
		for _, metric := range family.Metric {
			metric.TimestampMs = timestamp
			r.relabel(metric, labels)
		}
		if err := encoder.Encode(family); err != nil {
			return nil, err
		}
	}
	if err := encoder.(expfmt.Closer).Close(); err != nil {
		return nil, err
	}
	r.zip.Reset(&body)
	_, err := text.WriteTo(r.zip)
	err = errors.Join(err, r.zip.Close())
	return bytes.Clone(body.Bytes()), err
}

func (r *replay) relabel(metric *dto.Metric, labels map[string]string) {
	for _, pair := range metric.Label {
		recorded, ok := r.host[pair]
		if !ok {
			recorded = pair.GetValue()
		}
		value, ok := labels[recorded]
		if ok {
			r.host[pair] = recorded
			pair.Value = new(value)
		}
	}
}

func (r *replay) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	target, err := strconv.Atoi(req.PathValue("target"))
	if err != nil || target < 0 || target >= len(r.bodies) {
		http.NotFound(w, req)
		return
	}
	intervals := int(time.Now().UnixMilli() / Interval.Milliseconds())
	position := (intervals + target) % len(r.bodies[target])
	body := r.bodies[target][position]
	if r.variant == timestamps {
		if body, err = r.render(target, position); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
	}
	// The Accept header is ignored, so that all servers parse the same bytes.
	w.Header().Set("Content-Type", string(r.variant.format()))
	w.Header().Set("Content-Encoding", "gzip")
	_, _ = w.Write(body) // A failed scrape shows in up.
}
