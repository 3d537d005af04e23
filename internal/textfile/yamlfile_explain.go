// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package textfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/deucaliondb/deucalion/internal/redact"
)

// ExplainYAML removes the secrets from err, which is the result of parsing file and may be nil. If the
// file has a character that is hard to see or that YAML forbids, ExplainYAML also names it and its line.
func ExplainYAML(file []byte, err error) error {
	if err == nil {
		return nil
	}
	text, encodingErr := decodeText(file)
	err = hideValues(text, redact.Error(err))
	if encodingErr != nil {
		return fmt.Errorf("%w; %w", err, encodingErr)
	}
	line, description := nearestOddity(text, reportedLine(err))
	if description == "" {
		return err
	}
	return fmt.Errorf("%w; line %d %s", err, line, description)
}

// lineNumber matches the positions that the YAML library and Prometheus's rule parser report.
var lineNumber = regexp.MustCompile(`\bline (\d+)|\b(\d+):\d+: group `)

// reportedLine returns the first line that err names, or 0.
func reportedLine(err error) int {
	m := lineNumber.FindStringSubmatch(err.Error())
	if m == nil {
		return 0
	}
	line, _ := strconv.Atoi(m[1] + m[2])
	return line
}

var lineEndings = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// nearestOddity describes the unusual character that is nearest to the reported line, which may be 0.
//
// The library may report the line before or after a mistake, or the start of the enclosing block, so
// the search covers the whole text. Only punctuation must be next to the reported line, because it
// is common in valid text.
func nearestOddity(text []byte, reported int) (nearest int, description string) {
	n, shortest := 0, math.MaxInt
	for line := range strings.SplitSeq(lineEndings.Replace(string(text)), "\n") {
		n++
		distance := max(n-reported, reported-n)
		if distance >= shortest {
			break
		}
		line = withoutComment(line)
		found := cmp.Or(DescribeInvisible(line), describeStart(line))
		if reported == 0 || distance <= 1 {
			found = cmp.Or(found, DescribePunctuation(line))
		}
		if found != "" {
			nearest, description, shortest = n, found, distance
		}
	}
	return nearest, description
}

// withoutComment keeps a comment with a control character, which YAML forbids even there.
func withoutComment(line string) string {
	code, comment, _ := strings.Cut(line, "#")
	if strings.ContainsFunc(comment, func(r rune) bool { return unicode.IsControl(r) && r != '\t' }) {
		return line
	}
	return code
}

// describeStart names the ASCII that the library only calls a "character that cannot start any token".
func describeStart(line string) string {
	start := strings.TrimLeft(line, " -")
	switch {
	case strings.HasPrefix(start, "\t"):
		return "is indented with a tab"
	case strings.HasPrefix(start, "```"):
		return "is a Markdown code fence"
	}
	return ""
}

// These match the errors that quote the file.
var (
	unknownAnchor = regexp.MustCompile(`unknown anchor '([^']*)' referenced`)
	unknownField  = regexp.MustCompile(`(?s): field (.*?)( not found in type )`)
	wrongType     = regexp.MustCompile("(cannot (?:unmarshal|decode)) (?:(!!\\w+ )|!\\S* )`(?s:.*?)` (into|as) ")
	invalidKey    = regexp.MustCompile(`(invalid map key): .*`)
	// invalidValue matches only after a line number, because the value is otherwise the only way to
	// find the setting.
	invalidValue = regexp.MustCompile(`(?s)^(line \d+: (?:not a valid duration string|unknown unit|unknown TLS version|unsupported bucket lookup type)).*`)
)

// hideValues removes the parts of text that err quotes and that may be secrets.
func hideValues(text []byte, err error) error {
	message := wrongType.ReplaceAllString(err.Error(), "$1 $2$3 ")
	message = invalidKey.ReplaceAllString(message, "$1; put a value that starts with { in single quotes")
	message = invalidValue.ReplaceAllString(message, "$1")
	message = hideFalseKeys(text, message)
	anchor := unknownAnchor.FindStringSubmatch(message)
	if anchor != nil {
		safe := "unknown anchor referenced; put a value that starts with * in single quotes"
		at := bytes.Index(text, []byte("*"+anchor[1]))
		if at >= 0 && reportedLine(err) == 0 {
			safe += fmt.Sprintf(" (line %d)", lineAt(text, at))
		}
		message = unknownAnchor.ReplaceAllLiteralString(message, safe)
	}
	if message == err.Error() {
		return err
	}
	return errors.New(message) // Do not wrap err, because callers might unwrap and print it.
}

var (
	writtenKey = regexp.MustCompile(`([\w.-]+)(?:["'] *:| *:(?:\s|$))`)
	gluedKey   = regexp.MustCompile(`^[\w.-]+:`)
)

// hideFalseKeys hides each unknown field that text does not spell as a key. In {password:secret} and
// {password: sec,ret}, YAML takes a secret for a key.
func hideFalseKeys(text []byte, message string) string {
	if !unknownField.MatchString(message) {
		return message
	}
	keys := map[string]bool{}
	for _, m := range writtenKey.FindAllSubmatch(text, -1) {
		keys[string(m[1])] = true
	}
	return unknownField.ReplaceAllStringFunc(message, func(found string) string {
		m := unknownField.FindStringSubmatch(found)
		if keys[m[1]] {
			return found
		}
		return ": field " + gluedKey.FindString(m[1]) + "<secret>" + m[2]
	})
}
