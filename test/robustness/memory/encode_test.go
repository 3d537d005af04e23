// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package memory_test

import (
	"encoding/binary"
	"fmt"
	"strconv"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
)

// Series belong to pods, and pods to instances. A write request holds all series of one instance.
const (
	seriesPerPod      = 50
	podsPerInstance   = 10
	seriesPerInstance = seriesPerPod * podsPerInstance
)

// podLabels returns the names and values of a pod's labels. The names are in sorted order, and sort
// between "__name__" and "route".
type podLabels func(pod int) []string

func shortLabels(pod int) []string {
	return []string{
		"instance", strconv.Itoa(pod / podsPerInstance),
		"job", "shop",
		"namespace", fmt.Sprint("team-", pod%8),
		"pod", fmt.Sprint("checkout-", pod),
	}
}

// longLabels resembles the labels of cAdvisor, which take about 600 bytes.
func longLabels(pod int) []string {
	id := fmt.Sprintf("%016x", uint64(pod+1)*0x9e3779b97f4a7c15)
	container := id + id + id + id
	return []string{
		"container", "application",
		"endpoint", "https-metrics",
		"id", "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod" + id + id + ".slice/cri-containerd-" + container + ".scope",
		"image", fmt.Sprint("registry.example.com/shop/checkout-service:1.24.", pod%9),
		"instance", strconv.Itoa(pod / podsPerInstance),
		"job", "shop",
		"metrics_path", "/metrics/cadvisor",
		"name", container,
		"namespace", fmt.Sprint("team-", pod%8),
		"node", fmt.Sprintf("ip-10-0-%d-17.eu-central-1.compute.internal", pod/podsPerInstance),
		"pod", fmt.Sprint("checkout-service-7c9d8f6b54-", pod),
	}
}

// metricNames holds the encoded name label of each series of a pod.
var metricNames = func() (names [seriesPerPod][]byte) {
	for i := range names {
		names[i] = appendLabel(nil, "__name__", fmt.Sprintf("shop_metric_%d_total", i))
	}
	return names
}()

// encoder builds remote write 1.0 requests by concatenating encoded fields, so that the load
// generator leaves the CPU to the servers. Not safe for concurrent use.
type encoder struct{ pod, series, request, compressed []byte }

// encode returns the body of r. It is valid until the next call.
func (e *encoder) encode(w *writes, r request) ([]byte, error) {
	samples, err := w.samples(r).Marshal()
	if err != nil {
		return nil, err
	}
	e.request = e.request[:0]
	for pod := r.instance * podsPerInstance; pod < (r.instance+1)*podsPerInstance; pod++ {
		e.pod = e.pod[:0]
		for pairs := w.labels(pod); len(pairs) > 0; pairs = pairs[2:] {
			e.pod = appendLabel(e.pod, pairs[0], pairs[1])
		}
		for route, name := range metricNames {
			if w.uniqueRoutes {
				route += pod * seriesPerPod
			}
			e.series = append(append(e.series[:0], name...), e.pod...)
			e.series = appendLabel(e.series, "route", "/customers/"+strconv.Itoa(route))
			e.request = append(appendHeader(e.request, 1, len(e.series)+len(samples)), e.series...)
			e.request = append(e.request, samples...)
		}
	}
	e.compressed = snappy.Encode(e.compressed[:cap(e.compressed)], e.request)
	return e.compressed, nil
}

// appendHeader appends the tag and the length of a length-delimited protobuf field.
func appendHeader(b []byte, field byte, length int) []byte {
	return binary.AppendUvarint(append(b, field<<3|2), uint64(length))
}

// appendLabel appends a label of a prompb.TimeSeries.
func appendLabel(b []byte, name, value string) []byte {
	b = appendHeader(b, 1, (&prompb.Label{Name: name, Value: value}).Size())
	b = append(appendHeader(b, 1, len(name)), name...)
	return append(appendHeader(b, 2, len(value)), value...)
}

// newHistogram returns a native histogram with the given sum. Its buckets are adjacent, and their
// counts grow with the sum.
func newHistogram(t int64, sum, buckets int) prompb.Histogram {
	h := prompb.Histogram{
		Timestamp: t, Sum: float64(sum), Schema: 3,
		PositiveSpans: []prompb.BucketSpan{{Offset: int32(-buckets / 2), Length: uint32(buckets)}},
	}
	var total, previous int
	for b := range buckets {
		count := sum * (1 + b%5)
		h.PositiveDeltas = append(h.PositiveDeltas, int64(count-previous))
		total, previous = total+count, count
	}
	h.Count = &prompb.Histogram_CountInt{CountInt: uint64(total)}
	return h
}
