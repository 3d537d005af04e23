// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shapes

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"
)

type exporterKind int

const (
	hostExporter     exporterKind = iota // Two short labels, like node_exporter.
	teamExporter                         // A third label, and responses with a Content-Length.
	podExporter                          // Long labels, like kube-state-metrics.
	recordedExporter                     // Responses of real exporters, which a replay serves.
)

const (
	seriesPerMetric = 20
	metricsPerPod   = 50
	// chunkSize is the size of the pieces in which a response without a Content-Length is written.
	chunkSize = 16 << 10
)

// seriesName returns the name and labels of series i of total.
func (k exporterKind) seriesName(i, total int) string {
	if k == podExporter {
		pods := max(1, total/metricsPerPod)
		pod := i % pods
		uid := uint64(pod) * 6364136223846793005 // Scatters the digits.
		return fmt.Sprintf(`kube_pod_m%d{namespace="team-%d",pod="backend-%d-5c8d7b9f4-%05d",uid="%032x",container="main",node="worker-%d.example.test"}`,
			i/pods, pod%40, pod/8, pod, uid, pod%200)
	}
	team := ""
	if k == teamExporter {
		team = fmt.Sprintf(`,namespace="team-%d"`, i%3)
	}
	return fmt.Sprintf(`app_m%d_total{device="dev%d",mode="mode%d"%s}`, i/seriesPerMetric, i%5, i/5%4, team)
}

// exporter serves the same series for all targets. Two of three values never change, as in
// node_exporter. It shares the machine with the servers, so it renders at most one body per second.
type exporter struct {
	kind  exporterKind
	names []string
	began time.Time
	speed time.Duration // The factor from real time to that of the servers.

	mu       sync.Mutex // Protects the fields below.
	body     []byte     // Never modified, only replaced.
	rendered time.Time
}

func newExporter(s Shape) *exporter {
	e := &exporter{kind: s.exporter, began: time.Now(), speed: s.clockSpeed()}
	for i := range s.series {
		e.names = append(e.names, e.kind.seriesName(i, s.series)+" ")
	}
	return e
}

func (e *exporter) render() []byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	if time.Since(e.rendered) < time.Second/e.speed {
		return e.body
	}
	e.rendered = time.Now()
	age := (e.rendered.Sub(e.began) * e.speed).Seconds()
	e.body = make([]byte, 0, len(e.body)+len(e.names))
	for i, name := range e.names {
		value := float64(i % 1000)
		if i%3 == 0 {
			value = age * (value + 1)
		}
		e.body = append(e.body, name...)
		e.body = append(strconv.AppendInt(e.body, int64(value), 10), '\n')
	}
	return e.body
}

func (e *exporter) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	body, size := e.render(), chunkSize
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	if e.kind == teamExporter {
		size = len(body)
		w.Header().Set("Content-Length", strconv.Itoa(size))
	}
	for chunk := range slices.Chunk(body, size) {
		_, _ = w.Write(chunk) // A failed scrape shows in up.
	}
}
