// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/model/textparse"

	"github.com/deucaliondb/deucalion/storage"
)

const (
	// pieceBytes is how much text is parsed at once. Prometheus's parsers cannot read a stream.
	pieceBytes = 256 << 10
	// maxKnownBytes limits the cache of parsed series.
	maxKnownBytes = 64 << 20
	// seriesBytes is the memory of a series, apart from its labels and samples.
	seriesBytes = 200

	// As seconds, these are the years 2001 to 2096. As milliseconds, they are a few weeks of 1970.
	minSeconds, maxSeconds = 1_000_000_000, 4_000_000_000
)

// textReader reads the text format or OpenMetrics, in pieces of whole lines.
type textReader struct {
	*input
	piece   []byte
	numbers []int // The number of each line of piece, or 0 for one that repeats the family.

	family  string
	meta    metadata.Metadata
	newMeta bool // Whether meta awaits its first sample.
	// state is what the parser remembers of earlier lines, and each piece therefore repeats. It affects
	// labels, such as le="1.0" in a histogram.
	state parserState

	known      map[string]*knownSeries // By their text.
	knownBytes int
	last       *knownSeries
}

type parserState struct {
	typ  model.MetricType
	unit string
}

type knownSeries struct {
	*Series
	text  string
	state parserState
	next  *knownSeries // The series that has followed this one, and probably will again.
}

func readText(in *input) error {
	r := &textReader{input: in, known: map[string]*knownSeries{}, last: &knownSeries{}}
	var typeLine, unitLine []byte
	endedAt := 0
	for in.next() {
		if endedAt > 0 && in.Format == Text {
			in.err = in.invalid(in.number, fmt.Errorf("OpenMetrics ends in line %d, but the last line is not %q", endedAt, endMarker))
			break
		}
		endedAt = 0
		switch {
		case in.line[0] != '#':
		case string(in.line) == endMarker: // Files may have been concatenated.
			endedAt = in.number
			continue
		case isComment(in.line, "TYPE"):
			typeLine = append(typeLine[:0], in.line...)
		case isComment(in.line, "UNIT"):
			unitLine = append(unitLine[:0], in.line...)
		}
		r.addLine(in.number, in.line)
		if len(r.piece) < pieceBytes {
			continue
		}
		if err := r.parsePiece(); err != nil {
			return err
		}
		r.addLine(0, typeLine)
		r.addLine(0, unitLine)
	}
	if in.err == nil && in.Format == OpenMetrics && endedAt == 0 {
		in.err = in.invalid(in.number, fmt.Errorf("the last line is not %q", endMarker))
	}
	return r.parsePiece()
}

func isComment(line []byte, keyword string) bool {
	return bytes.HasPrefix(bytes.TrimSpace(line[1:]), []byte(keyword+" "))
}

func (r *textReader) addLine(number int, line []byte) {
	if len(line) == 0 {
		return
	}
	r.piece, r.numbers = append(r.piece, line...), append(r.numbers, number)
	// The parsers expect a space after the name even if the help or the unit is empty.
	if line[0] == '#' && (isComment(line, "HELP") || isComment(line, "UNIT")) && len(bytes.Fields(line)) == 3 {
		r.piece = append(r.piece, ' ')
	}
	r.piece = append(r.piece, '\n')
}

// parsePiece parses and empties the piece. The parser returns one entry for each line.
func (r *textReader) parsePiece() error {
	contentType := "text/plain"
	if r.Format == OpenMetrics {
		contentType, r.piece = "application/openmetrics-text", append(r.piece, endMarker...)
	}
	p, err := textparse.New(r.piece, contentType, nil, textparse.ParserOptions{EnableTypeAndUnitLabels: r.TypeAndUnitLabels})
	if err != nil {
		return err
	}
	for _, number := range r.numbers {
		entry, err := p.Next()
		switch {
		case err != nil:
			return r.invalid(number, err)
		case entry == textparse.EntrySeries:
			if err := r.readSample(number, p); err != nil {
				return err
			}
		case number > 0:
			r.readMetadata(entry, p)
		}
	}
	r.piece, r.numbers = r.piece[:0], r.numbers[:0]
	return nil
}

func (r *textReader) readMetadata(entry textparse.Entry, p textparse.Parser) {
	describe := func(family []byte) *metadata.Metadata {
		if string(family) != r.family {
			r.family, r.meta = string(family), metadata.Metadata{Type: model.MetricTypeUnknown}
		}
		r.newMeta = true
		return &r.meta
	}
	switch entry {
	case textparse.EntryType:
		family, typ := p.Type()
		describe(family).Type, r.state.typ = typ, typ
	case textparse.EntryUnit:
		family, unit := p.Unit()
		describe(family).Unit, r.state.unit = string(unit), string(unit)
	case textparse.EntryHelp:
		family, help := p.Help()
		describe(family).Help = string(help)
	default:
	}
}

func (r *textReader) readSample(number int, p textparse.Parser) error {
	text, t, v := p.Series()
	s, err := r.lookUp(text, p)
	if err != nil {
		return r.invalid(number, err)
	}
	x := storage.Sample{T: r.Now, V: v}
	if t != nil {
		x.T = *t
	}
	if r.Format == Text && minSeconds <= x.T && x.T < maxSeconds {
		return r.invalid(number, fmt.Errorf("the timestamp %d seems to be in seconds; use milliseconds, "+
			"or end the input with the line %q to make it OpenMetrics", x.T, endMarker))
	}
	if r.newMeta && r.Metadata != nil {
		r.newMeta = false
		if err := r.Metadata(r.family, r.meta); err != nil {
			return err
		}
	}
	if err := r.add(number, s, x); err != nil || r.Exemplar == nil || r.Format == Text {
		return err
	}
	e := exemplar.Exemplar{Ts: x.T}
	if !p.Exemplar(&e) {
		return nil
	}
	return r.Exemplar(e)
}

// lookUp returns the series of the parser's current sample, and parses its labels only if it is new.
func (r *textReader) lookUp(text []byte, p textparse.Parser) (*Series, error) {
	s := r.last.next
	if s == nil || s.text != string(text) {
		s = r.known[string(text)]
	}
	if s == nil || s.state != r.state {
		if bytes.IndexByte(text, '\n') >= 0 {
			return nil, errors.New(`a label value lacks its closing quote, or has a line break instead of \n`)
		}
		var ls labels.Labels
		p.Labels(&ls)
		series, err := newSeries(ls)
		if err != nil {
			return nil, err
		}
		r.knownBytes += seriesBytes + 2*len(text)
		if r.knownBytes > maxKnownBytes {
			clear(r.known)
			r.knownBytes = 0
		}
		s = &knownSeries{Series: series, text: string(text), state: r.state}
		r.known[s.text] = s
	}
	r.last.next, r.last = s, s
	return s.Series, nil
}
