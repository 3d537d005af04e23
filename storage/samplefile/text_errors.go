// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

const lacksEndMarker = `if the input is OpenMetrics, it may be cut off, because its last line is not "` + endMarker + `"`

var errUnquotedName = errors.New(`a name with dots or dashes needs quotes, as in {"http.requests","service.name"="shop"} 1`)

// The causes of the lines that Prometheus's parsers reject most often.
var (
	unquotedName    = regexp.MustCompile(`^(# (TYPE|UNIT) )?[a-zA-Z_:][\w:]*[.-]|[{,]\s*[a-zA-Z_]\w*[.-][\w.-]*\s*=\s*"`)
	promtoolDump    = regexp.MustCompile(`^\{(.*, )?__name__="`)
	onlyOpenMetrics = regexp.MustCompile(`\s[^\s"]+\s+\d+\.\d*$|\s# \{|^# TYPE \S+ (unknown|info|stateset|gaugehistogram)$`)
)

// syntaxError returns the error for a line that the parser has rejected. It adds the likely cause,
// because the parser only names the token at which it has stopped.
func (r *textReader) syntaxError(line pieceLine, err error) error {
	text, _, _ := bytes.Cut(r.piece[line.start:], []byte("\n"))
	switch {
	case line.number == 1 && line.notUTF8 != "":
		return notText(line.number)
	case promtoolDump.Match(text):
		err = errors.New(`this looks like the output of "promtool tsdb dump"; use "promtool tsdb dump-openmetrics", or import the blocks themselves`)
	case unquotedName.Match(text):
		err = fmt.Errorf("%w: %w", errUnquotedName, err)
	case r.Format == Text && onlyOpenMetrics.Match(text):
		err = fmt.Errorf("%s: %w", lacksEndMarker, err)
	case line.number == r.unended:
		err = fmt.Errorf("the input may be cut off, because it ends in this line without a line break: %w", err)
	}
	return r.invalid(line.number, err)
}

// A line of the text format stays valid if it loses its end, and people save files without a final line
// break. So a last line without one counts as cut off only if there is a second sign of that.
func cutOff(sign string) error {
	return fmt.Errorf("the input seems to be cut off, because its last line has no line break and %s; if it is complete, add a line break", sign)
}

// checkUnendedSample looks for signs that a last line with the timestamp t, which may be nil, is cut off.
func (r *textReader) checkUnendedSample(t *int64) error {
	digits := func(t int64) int { return len(strconv.FormatInt(t, 10)) }
	switch {
	case t == nil && r.previous.hasTimestamp:
		return cutOff("no timestamp, unlike the sample before it")
	case t == nil:
		return nil
	case !r.previous.hasTimestamp && r.seemsInSeconds(*t): // The wrong unit is the likelier cause.
		return nil
	case digits(*t) < digits(r.previous.time):
		return cutOff("a short timestamp")
	}
	return nil
}

// checkUnendedComment looks for signs that a last line that is a comment is cut off.
func checkUnendedComment(line []byte) error {
	for _, keyword := range []string{endMarker, "# HELP", "# TYPE"} {
		if strings.HasPrefix(keyword, string(line)) {
			return cutOff("is the start of " + strconv.Quote(keyword))
		}
	}
	if isComment(line, "HELP") {
		return cutOff("is the help of a metric that has no samples")
	}
	return nil
}
