// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"bytes"
	"errors"
	"fmt"
	"unicode/utf8"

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
)

// textReader reads the text format or OpenMetrics, in pieces of whole lines.
type textReader struct {
	*input
	piece []byte
	lines []pieceLine

	// previous is the latest sample, or has the time Now before the first.
	previous struct {
		time         int64
		hasTimestamp bool
	}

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

type pieceLine struct {
	number int // 0 for a line that repeats the family.
	start  int // The offset in the piece.
	// notUTF8 is the line if it is not UTF-8. The parser would stop at it, so the piece has it in ASCII,
	// which still shows whether it is complete.
	notUTF8 string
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
	r.previous.time = in.Now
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
		if in.number == in.unended && in.line[0] == '#' && in.number > 1 { // A lone comment is ErrNoSamples.
			if err := checkUnendedComment(in.line); err != nil {
				in.err = in.invalid(in.number, err)
				break
			}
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
		in.err = in.invalid(in.number, fmt.Errorf("the input may be cut off, because the last line is not %q", endMarker))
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
	added := pieceLine{number: number, start: len(r.piece)}
	if line[0] != '#' && !utf8.Valid(line) {
		added.notUTF8 = string(line)
		for i := range line {
			line[i] = min(line[i], '~')
		}
	}
	r.lines = append(r.lines, added)
	r.piece = append(r.piece, line...)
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
	for _, line := range r.lines {
		entry, err := p.Next()
		switch {
		case err != nil:
			return r.syntaxError(line, err)
		case entry == textparse.EntrySeries:
			if err := r.readSample(line, p); err != nil {
				return err
			}
		case line.number > 0:
			r.readMetadata(entry, p)
		}
	}
	r.piece, r.lines = r.piece[:0], r.lines[:0]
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

func (r *textReader) readSample(line pieceLine, p textparse.Parser) error {
	text, t, v := p.Series()
	s, err := r.lookUp(line, text, p)
	if err == nil && line.number == r.unended {
		err = r.checkUnendedSample(t)
	}
	if err != nil {
		return r.invalid(line.number, err)
	}
	x := storage.Sample{T: r.Now, V: v}
	if t != nil {
		x.T = *t
	}
	r.previous.time, r.previous.hasTimestamp = x.T, t != nil
	if r.newMeta && r.Metadata != nil {
		r.newMeta = false
		if err := r.Metadata(r.family, r.meta); err != nil {
			return err
		}
	}
	if err := r.add(line.number, s, x); err != nil || r.Exemplar == nil || r.Format == Text {
		return err
	}
	e := exemplar.Exemplar{Ts: x.T}
	if !p.Exemplar(&e) {
		return nil
	}
	return r.Exemplar(e)
}

// lookUp returns the series of the parser's current sample, and parses its labels only if it is new.
func (r *textReader) lookUp(line pieceLine, text []byte, p textparse.Parser) (*Series, error) {
	// The parser reads "room-1 20" as the metric room, with the value -1 at the time 20.
	after := r.piece[line.start+len(text)]
	if (after == '.' || after == '-') && text[len(text)-1] != '}' {
		return nil, errUnquotedName
	}
	original := line.notUTF8
	if len(text) < len(original) { // A longer text includes the next line, and fails below.
		if utf8.ValidString(original[:len(text)]) {
			return nil, errors.New("the exemplar is not UTF-8")
		}
		return newInvalidSeries(notUTF8, original[:len(text)]), nil
	}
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
		r.knownBytes += seriesBytes + 2*len(text)
		if r.knownBytes > maxKnownBytes {
			clear(r.known)
			r.knownBytes = 0
		}
		s = &knownSeries{Series: newSeries(ls), text: string(text), state: r.state}
		r.known[s.text] = s
	}
	r.last.next, r.last = s, s
	return s.Series, nil
}
