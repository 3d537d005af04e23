// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package samplefile reads samples from text, and sorts them into TSDB blocks. The formats are
// Prometheus's text format, OpenMetrics, and the JSON lines of VictoriaMetrics and /api/v1/export.
//
// Input is read as editors and shells save it: with a byte order mark, in UTF-16, with CRLF, with
// blank or indented lines, and without a final newline. Memory does not grow with its size.
package samplefile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"unicode/utf8"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/internal/textfile"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
)

// Format is the name of a format, as errors show it.
type Format string

// The formats.
const (
	Text        Format = "the text format"
	OpenMetrics Format = "OpenMetrics"
	JSONLines   Format = "JSON lines"
)

const (
	// maxLineBytes holds a JSON line with two years of samples at an interval of 15 seconds.
	maxLineBytes = 128 << 20
	// endMarker is the last line of OpenMetrics.
	endMarker = "# EOF"
	// sniffBytes is how much of each end of the input decides its format.
	sniffBytes = 4 << 10
)

// GzipMagic is how gzip data begins.
const GzipMagic = "\x1f\x8b"

// ErrNoSamples means that the input has only comments, or nothing.
var ErrNoSamples = errors.New("found no samples")

// A line of the text formats can begin with a quoted name too, but no colon follows it.
var jsonObject = regexp.MustCompile(`^\s*\{\s*"[^"]*"\s*:`)

// Detect returns the format of r. It reads to the end unless that is JSONLines, because only the last
// line tells OpenMetrics, whose timestamps are in seconds, from the text format.
func Detect(r io.Reader) (Format, error) {
	text := bufio.NewReaderSize(textfile.NewReader(r), 2*sniffBytes)
	window, err := text.Peek(text.Size())
	if jsonObject.Match(window) {
		return JSONLines, nil
	}
	for err == nil {
		_, _ = text.Discard(sniffBytes) // These bytes are buffered.
		window, err = text.Peek(text.Size())
	}
	if !errors.Is(err, io.EOF) {
		return "", err
	}
	window = bytes.TrimSpace(window)
	lastLine := bytes.TrimSpace(window[bytes.LastIndexByte(window, '\n')+1:])
	if string(lastLine) == endMarker {
		return OpenMetrics, nil
	}
	return Text, nil
}

// Series is a series of the input. Its samples usually share one Series, but may have several.
type Series struct {
	Labels labels.Labels

	// The samples that a Sorter holds.
	floats []float
	others []storage.Sample // Histograms, and floats with a start timestamp.
}

// Options says how to read the input, and receives its contents. Times are Unix milliseconds.
type Options struct {
	Format Format
	// Now is the time of the samples that have no timestamp.
	Now int64
	// Newest is the latest valid timestamp.
	Newest int64
	// TypeAndUnitLabels adds the labels __type__ and __unit__ in the text formats.
	TypeAndUnitLabels bool

	// Add receives each sample.
	Add func(*Series, storage.Sample) error
	// Exemplar receives an exemplar of the latest sample. Optional.
	Exemplar func(exemplar.Exemplar) error
	// Metadata receives the metadata of a family before its samples. Optional.
	Metadata func(family string, m metadata.Metadata) error
}

// Read passes the samples of r to o.Add, until it meets an invalid line or a callback fails.
func Read(r io.Reader, o Options) error {
	in := &input{Options: o, scanner: bufio.NewScanner(textfile.NewReader(r))}
	in.scanner.Buffer(make([]byte, 0, 16<<10), maxLineBytes)
	read := readText
	if o.Format == JSONLines {
		read = readJSONLines
	}
	if err := read(in); err != nil {
		return err
	}
	if in.err == nil && in.samples == 0 {
		return ErrNoSamples
	}
	return in.err
}

// input yields the lines that are not blank, and checks what all formats have in common.
type input struct {
	Options
	scanner *bufio.Scanner
	line    []byte // Without surrounding space.
	number  int    // Of line, from 1.
	samples int
	err     error // Why next has returned false before the end.
}

func (in *input) next() bool {
	for in.scanner.Scan() {
		in.number++
		in.line = bytes.TrimSpace(in.scanner.Bytes())
		// Prometheus's parser would take a zero byte for the end of the input.
		if bytes.IndexByte(in.line, 0) >= 0 || in.number == 1 && !utf8.Valid(in.line) {
			in.err = fmt.Errorf("line %d is not UTF-8 text, and only gzip can be decompressed", in.number)
			return false
		}
		if len(in.line) > 0 {
			return true
		}
	}
	in.err = in.scanner.Err()
	if errors.Is(in.err, bufio.ErrTooLong) {
		in.err = fmt.Errorf("line %d exceeds %d MiB; export from VictoriaMetrics with max_rows_per_line", in.number+1, maxLineBytes>>20)
	}
	return false
}

// invalid returns the error for a line. It cuts the cause, which may quote all of the line.
func (in *input) invalid(number int, cause error) error {
	return fmt.Errorf("line %d, read as %s: %.500s", number, in.Format, cause.Error())
}

// add passes on a sample from the given line, if it is valid.
func (in *input) add(number int, s *Series, x storage.Sample) error {
	switch {
	case x.T > in.Newest:
		return in.invalid(number, fmt.Errorf("the time %s is in the future; OpenMetrics has timestamps in seconds, "+
			"and the other formats in milliseconds", timeutil.FormatMillis(x.T)))
	case !x.Valid() || !x.Computable():
		return in.invalid(number, fmt.Errorf("the sample at %d has an invalid timestamp or histogram", x.T))
	}
	in.samples++
	return in.Add(s, x)
}

func newSeries(ls labels.Labels) (*Series, error) {
	if name, ok := ls.HasDuplicateLabelNames(); ok {
		return nil, fmt.Errorf("the label %q occurs twice", name)
	}
	ls = ls.WithoutEmpty()
	switch {
	case ls.ByteSize() > storage.MaxLabelBytes:
		return nil, fmt.Errorf("the labels exceed %d bytes", storage.MaxLabelBytes)
	case !ls.Has(model.MetricNameLabel):
		return nil, errors.New("the series has no metric name")
	case !ls.IsValid(model.UTF8Validation):
		return nil, fmt.Errorf("a label has no name or is not UTF-8 in %s", ls)
	}
	return &Series{Labels: ls}, nil
}
