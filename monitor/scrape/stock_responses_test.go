// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/deucaliondb/deucalion/monitor/scrape"
)

// This file serves the responses of TestScrapesMatchPrometheus.

const (
	formatText     = "text"
	formatOM1      = "OpenMetrics 1"
	formatOM2      = "OpenMetrics 2"
	formatProtobuf = "protobuf"
)

var contentTypes = map[string][]string{
	formatText:     {"text/plain; version=0.0.4", "text/plain; version=1.0.0; charset=utf-8"},
	formatOM1:      {"application/openmetrics-text; version=1.0.0; charset=utf-8", "application/openmetrics-text"},
	formatOM2:      {"application/openmetrics-text; version=2.0.0"},
	formatProtobuf: {"application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"},
}

// httpFaults holds what can be wrong with a response, apart from its lines.
var httpFaults = []string{
	"status 500", "no response", "closed connection", "stalled body", "short body", "empty body", "cut body", "no final newline",
	"no final line", "odd Content-Type", "wrong Content-Type", "corrupt gzip", "unrequested zstd",
}

var requiredResponses = append([]string{"values only", "gzip", "zstd", "no Content-Length"}, httpFaults...)

// exporters simulates the targets of a scenario. Their responses depend only on the seed, and on the
// number and the times of the requests.
type exporters struct {
	out *transcript

	mu        sync.Mutex
	covered   coverage
	byAddress map[string]*exporter
}

// exporter is one target.
type exporter struct {
	dice     dice
	seed     uint64
	index    uint64
	requests int
	formats  []string // Those that the scraper can read.
	format   string
	features scrape.Features
	program  *program

	// A line edit stays for some responses, so that it also becomes a part of the layout.
	lineEdit         lineEdit
	editSeed         uint64
	editedUntilCount int
}

func newExporters(s *scenario, out *transcript, covered coverage) *exporters {
	all := &exporters{out: out, covered: covered, byAddress: map[string]*exporter{}}
	formats := []string{formatText, formatText, formatText, formatOM1, formatOM1, formatOM1, formatProtobuf, formatProtobuf}
	if s.features.OpenMetrics2 {
		formats = append(formats, formatOM2, formatOM2)
	}
	for i, address := range s.addresses {
		// All targets run the same program, and the first two also get the same edits for a while, so that
		// they share their layouts.
		d := newDice(s.seed, 1)
		all.byAddress[address] = &exporter{
			dice: newDice(s.seed, 2+uint64(i/2)), seed: s.seed, index: uint64(i),
			formats: formats, format: oneOf(d, formats...), features: s.features, program: newProgram(d),
		}
	}
	return all
}

func (all *exporters) dial(_ context.Context, _, address string) (net.Conn, error) {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		req, err := http.ReadRequest(bufio.NewReader(server))
		if err != nil {
			return
		}
		all.out.add(address, fmt.Sprint("request at ", time.Now().UnixNano(), " for ", req.URL, req.Header))
		all.mu.Lock()
		r := all.byAddress[address].respond(all.covered)
		wire := r.encode(req.Header.Get("Accept-Encoding"), all.covered)
		all.mu.Unlock()
		all.out.addResponse(address, fmt.Sprintf("%q, fault %q\n%s", r.contentType, r.fault, r.body))

		_, _ = server.Write(wire) // The scraper may stop reading at a limit.
		if r.fault == "no response" || r.fault == "stalled body" {
			_, _ = io.Copy(io.Discard, server)
		}
	}()
	return client, nil
}

// drawnResponse is a response before its encoding.
type drawnResponse struct {
	body, contentType string
	fault             string // One of httpFaults, or empty.
	compressed, sized bool
}

func (e *exporter) respond(covered coverage) drawnResponse {
	e.requests++
	if e.requests == scenarioRounds/2 {
		e.dice = newDice(e.seed, 10+e.index)
	}
	d := e.dice
	if d.chance(6) {
		e.format = oneOf(d, e.formats...)
	}
	covered[e.format] = true
	edits := oneOf(d, 0, 0, 0, 1, 1, 2)
	for range edits {
		edit := oneOf(d, familyEdits...)
		edit.apply(e.program, d)
		covered[edit.name] = true
	}
	e.program.advance(d, e.features.SynthesizeST)

	r := drawnResponse{contentType: contentTypes[e.format][0], compressed: d.chance(10), sized: d.chance(70)}
	if d.chance(5) {
		r.contentType = oneOf(d, contentTypes[e.format]...)
	}
	if e.format == formatProtobuf {
		r.body = e.program.protobuf()
	} else {
		r.body = strings.Join(e.editLines(e.program.lines(e.format), covered), "\n") + "\n"
		covered["values only"] = covered["values only"] || edits == 0 && e.requests > e.editedUntilCount+1
	}
	if d.chance(10) {
		r.addFault(d)
		covered[r.fault] = true
	}
	return r
}

func (e *exporter) editLines(lines []string, covered coverage) []string {
	if e.requests > e.editedUntilCount && e.dice.chance(35) {
		e.lineEdit, e.editSeed = oneOf(e.dice, lineEdits...), e.dice.Uint64()
		e.editedUntilCount = e.requests + oneOf(e.dice, 0, 0, 0, 1, 2)
	}
	if e.requests <= e.editedUntilCount {
		lines = e.lineEdit.apply(lines, newDice(e.editSeed, 0))
		covered[e.lineEdit.name] = true
	}
	if e.features.ParseST { // Prometheus's parser never returns if it meets such a line in search of a start timestamp.
		lines = slices.DeleteFunc(lines, func(l string) bool { return strings.HasSuffix(l, "# {") || strings.HasSuffix(l, `# {a="b"}`) })
	}
	if e.format != formatText {
		lines = append(lines, "# EOF")
	}
	return lines
}

func (r *drawnResponse) addFault(d dice) {
	r.fault = oneOf(d, httpFaults...)
	switch r.fault {
	case "empty body":
		r.body = ""
	case "cut body":
		r.body = r.body[:d.IntN(len(r.body)+1)]
	case "no final newline":
		r.body = strings.TrimSuffix(r.body, "\n")
	case "no final line":
		r.body = r.body[:strings.LastIndex(strings.TrimSuffix(r.body, "\n"), "\n")+1]
	case "odd Content-Type":
		r.contentType = oneOf(d, "", "application/json", "text/html", "text/plain; version", "TEXT/Plain")
	case "wrong Content-Type":
		r.contentType = contentTypes[oneOf(d, formatText, formatOM1, formatOM2)][0]
	}
}

// encode returns the bytes that the exporter sends.
func (r *drawnResponse) encode(acceptedEncodings string, covered coverage) []byte {
	body, status := []byte(r.body), "200 OK"
	encoding := "identity"
	if r.compressed {
		encoding, _, _ = strings.Cut(acceptedEncodings, ",")
	}
	encoding = cmp.Or(map[string]string{"corrupt gzip": "gzip", "unrequested zstd": "zstd"}[r.fault], encoding)
	covered[encoding] = true
	body = compressBody(body, encoding)

	length := len(body)
	switch r.fault {
	case "no response", "closed connection":
		return nil
	case "status 500":
		status = "500 Internal Server Error"
	case "stalled body", "short body":
		body = body[:length/2]
	case "corrupt gzip":
		body[length-5]++ // The checksum.
	}
	header := fmt.Sprintf("HTTP/1.1 %s\r\nConnection: close\r\nContent-Type: %s\r\nContent-Encoding: %s\r\n", status, r.contentType, encoding)
	if r.sized || len(body) < length {
		header += fmt.Sprintf("Content-Length: %d\r\n", length)
	} else {
		covered["no Content-Length"] = true
	}
	return slices.Concat([]byte(header+"\r\n"), body)
}

// compressBody ignores the errors, because the options are valid and a buffer cannot fail.
func compressBody(body []byte, encoding string) []byte {
	var out bytes.Buffer
	var w io.WriteCloser
	switch encoding {
	case "gzip":
		w, _ = gzip.NewWriterLevel(&out, gzip.HuffmanOnly)
	case "zstd":
		w, _ = zstd.NewWriter(&out, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(1<<15))
	default:
		return body
	}
	_, _ = w.Write(body)
	_ = w.Close()
	return out.Bytes()
}
