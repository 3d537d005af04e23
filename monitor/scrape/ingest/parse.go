// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"strings"

	"github.com/prometheus/prometheus/model/textparse"
)

const (
	// maxHeaderText is the length up to which the text of a header is kept.
	maxHeaderText = 16 << 10
	// maxHeaderComments is the number of comments after which a new header starts.
	maxHeaderComments = 64
	// maxResumeBytes limits what each new parser must read first, so that a response with a huge TYPE line
	// cannot take quadratic time.
	maxResumeBytes = 1 << 10
)

// reader is the part of a pass that moves through the body.
type reader struct {
	body     []byte
	position int // The end of the last line that has been read. It stays 0 in an opaque body.

	// typeLine and unitLine are the last of their kind before the pending header.
	typeLine, unitLine string
	pending            header // The comments since the last series. Its strings are parts of body.
	pendingStart       int
	copies             []byte // Holds the strings of pending if the body is opaque.
}

// read appends the samples of a response.
func (p *pass) read(r Response) error {
	if err := p.setFormat(r.ContentType); err != nil {
		return err
	}
	p.body, p.hasBody = r.Body, true
	if p.format == plainText && !bytes.HasSuffix(p.body, []byte("\n")) {
		p.body = append(p.body, '\n') // The parser would do that in a copy, whose positions are unknown.
	}
	for {
		if err := p.matchLines(); err != nil {
			return err
		}
		rest := asString(p.body[p.position:])
		if p.format == plainText && rest == "" || p.format == openMetrics && rest == "# EOF\n" {
			return nil
		}
		done, err := p.parseLines()
		if done || err != nil {
			return err
		}
	}
}

func (p *pass) setFormat(contentType string) error {
	if contentType == p.contentType && contentType != "" {
		return nil
	}
	parser, err := textparse.New(nil, contentType, nil, p.settings.parser)
	fallback := p.settings.parser.FallbackContentType
	if parser == nil {
		p.logger.Error("Failed to determine correct type of scrape target.", "content_type", contentType, "fallback_media_type", fallback, "err", err)
		return err
	}
	if err != nil {
		p.logger.Debug("Invalid content type on scrape, using fallback setting.", "content_type", contentType, "fallback_media_type", fallback, "err", err)
	}

	f := opaque
	switch parser.(type) {
	case *textparse.PromParser:
		f = plainText
	case *textparse.OpenMetricsParser:
		if !p.settings.features.ParseST { // A start timestamp is on a later line.
			f = openMetrics
		}
	}
	p.matchable = p.matchable && f == p.format
	p.contentType, p.format = contentType, f
	return nil
}

// resumeParser returns a parser for the body from p.position on.
//
// The labels of a series depend on the last TYPE and UNIT lines, so the parser gets those first. They
// overwrite the text before the position, which has room because they are a part of it.
func (p *pass) resumeParser() (textparse.Parser, error) {
	start, repeated := p.position, 0
	// The OpenMetrics parser takes NUL bytes after a comment for a part of it. Anywhere else at the start of
	// a line, a NUL ends the parsing.
	isEnd := strings.HasPrefix(asString(p.body[start:]), "\x00")
	for _, line := range []string{p.typeLine, p.unitLine} {
		if line != "" && !isEnd {
			start -= len(line)
			repeated++
			copy(p.body[start:], line)
		}
	}
	parser, _ := textparse.New(p.body[start:], p.contentType, nil, p.settings.parser) // See setFormat.
	for range repeated {
		if _, err := parser.Next(); err != nil {
			return nil, err
		}
	}
	p.pendingStart = p.position
	return parser, nil
}

// parseLines appends the samples from p.position on. Unless it is done with the body, it returns when
// the next line matches the layout again.
func (p *pass) parseLines() (done bool, _ error) {
	parser, err := p.resumeParser()
	if err != nil {
		return true, err
	}
	for {
		kind, err := parser.Next()
		if err != nil {
			if errors.Is(err, io.EOF) {
				err = nil
			}
			return true, cmp.Or(err, p.recordPending())
		}
		if kind != textparse.EntrySeries && kind != textparse.EntryHistogram {
			if err := p.parseComment(parser, kind); err != nil {
				return true, err
			}
			continue
		}

		rest, err := p.parseSample(parser, kind)
		if err != nil {
			return true, err
		}
		// After an unusual end of a line, the parser may yet find an error in it.
		_, length := p.matchNext()
		resumeBytes := len(p.typeLine) + len(p.unitLine) + len(p.contentType)
		if length > 0 && resumeBytes <= maxResumeBytes && isUsualRest(rest, p.format) {
			return false, nil
		}
	}
}

func isUsualRest(rest string, f format) bool {
	_, length := readRest(rest, f)
	return length > 0
}

// offsetOf returns the position of a part of the body that a text parser has returned.
func (r *reader) offsetOf(part []byte) int { return cap(r.body) - cap(part) }

// skipLine moves the position to the end of the line in which part ends, and returns the text between.
func (r *reader) skipLine(part []byte) (rest string) {
	start := r.offsetOf(part) + len(part)
	r.position = start + bytes.IndexByte(r.body[start:], '\n') + 1
	return asString(r.body[start:r.position])
}

// parseComment adds the current entry of the parser to the pending header.
func (p *pass) parseComment(parser textparse.Parser, kind textparse.Entry) error {
	var family, value []byte
	c := comment{kind: kind}
	switch kind {
	case textparse.EntryHelp:
		family, value = parser.Help()
		c.value = asString(value)
	case textparse.EntryUnit:
		family, value = parser.Unit()
		c.value = asString(value)
	case textparse.EntryType:
		name, typ := parser.Type()
		family, c.value = name, string(typ)
	default:
		if p.format != opaque {
			p.skipLine(parser.Comment())
		}
		return nil
	}
	c.family = asString(family)

	h := &p.pending
	if len(h.comments) >= maxHeaderComments {
		if err := p.recordPending(); err != nil {
			return err
		}
	}
	if p.format == opaque { // These parsers reuse their buffers.
		c.family, c.value = p.copyOf(c.family), p.copyOf(c.value)
		h.comments = append(h.comments, c)
		return nil
	}

	h.comments = append(h.comments, c)
	start := p.position
	p.skipLine(family)
	line := strings.TrimLeft(asString(p.body[start:p.position]), " \t\n\x00") // The parser has skipped these.
	switch kind {
	case textparse.EntryType:
		h.typeLine = line
	case textparse.EntryUnit:
		h.unitLine = line
	}
	return nil
}

// copyOf returns a copy of s that is valid until the pending header has been taken.
func (r *reader) copyOf(s string) string {
	r.copies = append(r.copies, s...)
	return asString(r.copies[len(r.copies)-len(s):])
}

// recordPending records the pending header as a line without a series.
func (p *pass) recordPending() error {
	h, err := p.takePending(p.pendingStart, none)
	p.pendingStart = p.position
	return cmp.Or(err, p.recordHeader(h))
}

// takePending returns the pending header, whose text ends at the given position, and makes it the
// current one. It returns nil if there is none. i is the series that follows, or none.
func (p *pass) takePending(end, i int) (h *header, err error) {
	pending := &p.pending
	if end-p.pendingStart <= maxHeaderText {
		pending.text = asString(p.body[p.pendingStart:end])
	}
	switch {
	case pending.text == "" && len(pending.comments) == 0:
		return nil, nil
	case i != none && i < len(p.lines) && pending.equals(p.lines[i].header):
		h = p.lines[i].header
	case p.next < len(p.lines) && pending.equals(p.lines[p.next].header):
		h = p.lines[p.next].header
	default:
		h = pending.clone()
		p.size.Metadata += h.bytes()
		err = p.app.Uncached(h.bytes() + int64(len(h.comments))*familyBytes)
	}
	*pending = header{comments: pending.comments[:0]}
	p.copies = p.copies[:0]
	p.enter(h)
	return h, err
}

// parseSample appends the current entry of the parser, and returns the rest of its line.
func (p *pass) parseSample(parser textparse.Parser, kind textparse.Entry) (rest string, err error) {
	var key []byte
	var timestamp *int64
	x := &p.sample
	*x = Sample{}
	if kind == textparse.EntryHistogram {
		key, timestamp, x.H, x.FH = parser.Histogram()
	} else {
		key, timestamp, x.V = parser.Series()
	}
	if timestamp != nil {
		x.T = *timestamp
	}

	headerEnd := 0
	if p.format != opaque {
		headerEnd = p.offsetOf(key)
		rest = p.skipLine(key)
	}
	i := p.find(asString(key))
	h, err := p.takePending(headerEnd, i)
	p.pendingStart = p.position
	switch {
	case err != nil:
		return "", err
	case i == none:
		return rest, p.addNew(h, string(key), timestamp != nil, parser)
	default:
		return rest, p.addCached(h, i, timestamp != nil, parser)
	}
}
