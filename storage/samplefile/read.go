// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package samplefile reads samples from text, and sorts them into TSDB blocks. The formats are
// Prometheus's text format, OpenMetrics, and the JSON lines of VictoriaMetrics and /api/v1/export.
//
// Input is read as editors and shells save it: with a byte order mark, in UTF-16, with CRLF, with
// blank or indented lines, and without a final newline. Memory does not grow with its size.
//
// Input that is cut off is always noticed if it is compressed with gzip or is an export of
// Deucalion, and nearly always if it is OpenMetrics with timestamps after 2001. In other JSON lines
// and in the text format, only a cut within a line is noticed. A cut within a value of the text
// format is noticed only if the sample before it has a timestamp.
package samplefile

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/internal/textfile"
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
	// maxJSONLineBytes holds two years of samples at an interval of 15 seconds.
	maxJSONLineBytes = 128 << 20
	// maxTextLineBytes is below the size of a label at which Prometheus's parsers panic.
	maxTextLineBytes = 8 * storage.MaxLabelBytes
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

// Prometheus's protobuf format begins with the length of a family, its name, and its help or type.
var protobufFamily = regexp.MustCompile(`^(?s).{1,4}\n.{1,2}[\w:.]+[\x12\x18]`)

// ErrProtobuf means that the input is in a binary format of Prometheus.
var ErrProtobuf = errors.New("the input is protobuf, not text; make the client write Prometheus's text format")

// Detect returns the format of r. It reads to the end unless that is JSONLines, because only the last
// line tells OpenMetrics, whose timestamps are in seconds, from the text format.
func Detect(r io.Reader) (Format, error) {
	text := bufio.NewReaderSize(textfile.NewReader(r), 2*sniffBytes)
	window, err := text.Peek(text.Size())
	if jsonObject.Match(window) {
		return JSONLines, nil
	}
	if protobufFamily.Match(window) {
		return "", ErrProtobuf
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
	// invalid is set instead of Labels if a node would reject them.
	invalid *invalidSeries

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
	// Milliseconds confirms that timestamps which look like seconds are times in 1970.
	Milliseconds bool
	// TypeAndUnitLabels adds the labels __type__ and __unit__ in the text formats.
	TypeAndUnitLabels bool

	// Add receives each sample.
	Add func(*Series, storage.Sample) error
	// Defects counts the samples with invalid labels or histograms, which Read then skips. If it is
	// nil, Read fails at the first.
	Defects *Defects
	// Exemplar receives an exemplar of the latest sample. Optional.
	Exemplar func(exemplar.Exemplar) error
	// Metadata receives the metadata of a family before its samples. Optional.
	Metadata func(family string, m metadata.Metadata) error
}

// Read passes the samples of r to o.Add, until it meets an invalid line or a callback fails. An error
// of r is returned as it is.
func Read(r io.Reader, o Options) error {
	read, maxLineBytes := readText, maxTextLineBytes
	if o.Format == JSONLines {
		read, maxLineBytes = readJSONLines, maxJSONLineBytes
	}
	in := &input{Options: o, scanner: bufio.NewScanner(textfile.NewReader(r))}
	in.scanner.Buffer(make([]byte, 0, 16<<10), maxLineBytes)
	in.scanner.Split(in.splitLine)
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
	scanner  *bufio.Scanner
	searched int    // The bytes of the next line that are known to have no line break.
	line     []byte // Without surrounding space.
	number   int    // Of line, from 1.
	unended  int    // The number of the last line if it has no line break, or 0.
	samples  int    // Including the skipped ones.
	err      error  // Why next has returned false before the end.
}

// splitLine is a bufio.SplitFunc that notes a missing line break. Unlike bufio.ScanLines, it searches
// each byte once, however many reads a line takes.
func (in *input) splitLine(data []byte, atEOF bool) (int, []byte, error) {
	i := bytes.IndexByte(data[in.searched:], '\n')
	switch {
	case i >= 0:
		end := in.searched + i
		in.searched = 0
		return end + 1, data[:end], nil
	case !atEOF:
		in.searched = len(data)
		return 0, nil, nil
	case len(data) == 0:
		return 0, nil, nil
	}
	in.searched = 0
	if data[len(data)-1] != '\r' {
		in.unended = in.number + 1
	}
	return len(data), data, nil
}

func (in *input) next() bool {
	// After a failed read, the scanner still yields the part of a line that it has.
	for in.scanner.Scan() && in.scanner.Err() == nil {
		in.number++
		in.line = bytes.TrimSpace(in.scanner.Bytes())
		// Prometheus's parser would take a zero byte for the end of the input.
		if bytes.IndexByte(in.line, 0) >= 0 {
			in.err = notText(in.number)
			return false
		}
		if len(in.line) > 0 {
			return true
		}
	}
	in.err = in.scanner.Err()
	if errors.Is(in.err, bufio.ErrTooLong) {
		in.err = in.invalid(in.number+1, in.tooLong())
	}
	return false
}

func (in *input) tooLong() error {
	if in.Format == JSONLines {
		return errJSONLineTooLong
	}
	return fmt.Errorf("the line exceeds %d MiB", maxTextLineBytes>>20)
}

func notText(number int) error {
	return fmt.Errorf("line %d is not UTF-8 text, and only gzip can be decompressed", number)
}

// invalid returns the error for a line. It cuts the cause, which may quote all of the line.
func (in *input) invalid(number int, cause error) error {
	return fmt.Errorf("line %d, read as %s: %.700s", number, in.Format, cause.Error())
}
