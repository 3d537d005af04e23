// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"unicode"
)

// freeTextFlag accepts any text, so quotes and # after its equals sign are part of the value.
const freeTextFlag = "--web.page-title"

var (
	argFlagName = regexp.MustCompile(`^--[a-zA-Z][^\s\pZ=\\]*`)
	// laterFlag matches the start of another flag on the same line.
	laterFlag = regexp.MustCompile(`^['"]?(--[a-zA-Z][a-zA-Z0-9._-]*)`)
)

// split returns the arguments on one line.
func (e *expansion) split(line string) (args []string, err error) {
	if strings.HasPrefix(trimLeft(line), "#") || trimLeft(line) == "" {
		return nil, nil
	}
	if e.isLiteral(line) {
		return []string{line}, nil
	}
	for rest := trimLeft(line); !isEnd(rest); rest = trimLeft(rest) {
		var arg string
		if argFlagName.MatchString(rest) {
			arg, rest, err = e.cutFlag(rest)
		} else {
			// A positional argument, a quoted flag, or the value of the flag on the previous line.
			arg, rest, err = cutValue(rest)
		}
		if err != nil {
			return nil, err
		}
		args = append(args, arg)
	}
	return args, nil
}

// isLiteral reports whether a line is valid exactly as it is written, however odd it looks. A node
// must not lose its data directory over a quote in the directory's name.
func (e *expansion) isLiteral(line string) bool {
	name, value := e.lastArg(), line
	if strings.HasPrefix(line, "--") {
		name, value, _ = strings.Cut(line, "=")
	}
	if name == freeTextFlag {
		return value != "" && !e.containsFlag(value)
	}
	_, err := os.Lstat(strings.TrimPrefix(value, "@"))
	return err == nil && !strings.ContainsFunc(name, unicode.IsSpace)
}

func (e *expansion) lastArg() string {
	if len(e.args) == 0 || e.args[len(e.args)-1].File == "" {
		return ""
	}
	last := e.args[len(e.args)-1].Text
	if !e.takesValue(last) {
		return ""
	}
	return last
}

func (e *expansion) containsFlag(text string) bool {
	for word := range strings.FieldsSeq(text) {
		m := laterFlag.FindStringSubmatch(word)
		if m != nil && e.app.GetFlag(strings.TrimPrefix(m[1][2:], "no-")) != nil {
			return true
		}
	}
	return false
}

func (e *expansion) takesValue(flag string) bool {
	name, isFlag := strings.CutPrefix(flag, "--")
	clause := e.app.GetFlag(name)
	return isFlag && clause != nil && !clause.Model().IsBoolFlag()
}

// cutFlag cuts a flag and its value, if it has one, from the start of text.
func (e *expansion) cutFlag(text string) (arg, rest string, err error) {
	name := argFlagName.FindString(text)
	rest = trimLeft(text[len(name):])
	rest, hasEquals := strings.CutPrefix(rest, "=")
	if !hasEquals && (isEnd(rest) || laterFlag.MatchString(rest)) {
		return name, rest, nil
	}
	if !hasEquals && !e.takesValue(name) && e.containsFlag(name) {
		return "", "", fmt.Errorf("%s takes no value", name)
	}
	value, rest, err := cutValue(rest)
	return name + "=" + value, rest, err
}

// cutValue cuts a value from the start of text. Without quotes, the value includes spaces, and ends
// before a comment or another flag. Backslashes escape nothing, because regular expressions use them.
func cutValue(text string) (value, rest string, err error) {
	trimmed := trimLeft(text)
	for _, quote := range []string{`"`, `'`} {
		if strings.HasPrefix(trimmed, quote) {
			return cutQuoted(trimmed[1:], quote)
		}
	}
	if strings.IndexAny(trimmed, "‘’“”„") == 0 {
		return "", "", errors.New(`the value has typographic quotes; use ' or "`)
	}
	end := valueEnd(text)
	value = strings.TrimSpace(text[:end])
	// A backslash continues the line in a shell script. Two are an escape in a regular expression.
	if !strings.HasSuffix(value, `\\`) {
		value = strings.TrimSpace(strings.TrimSuffix(value, `\`))
	}
	if strings.HasSuffix(value, `"`) && strings.Count(value, `"`) == 1 {
		return "", "", errors.New("the value ends with a quote that was not opened")
	}
	return value, text[end:], nil
}

// valueEnd returns the length of an unquoted value. It skips the strings within a selector.
func valueEnd(text string) int {
	for i, stringEnd := 0, 0; i < len(text); i++ {
		if i < stringEnd {
			continue
		}
		isQuote := strings.IndexByte("\"'`", text[i]) >= 0
		if isQuote && strings.Contains(text[:i], "{") {
			stringEnd = i + len(promQLString.FindString(text[i:]))
		}
		rest := trimLeft(text[i:])
		afterSpace := len(rest) < len(text[i:])
		if afterSpace && (strings.HasPrefix(rest, "#") || laterFlag.MatchString(rest)) {
			return i
		}
	}
	return len(text)
}

var promQLString = regexp.MustCompile(`^("(\\.|[^"\\])*"|'(\\.|[^'\\])*'|` + "`[^`]*`)")

func cutQuoted(text, quote string) (value, rest string, err error) {
	value, rest, closed := strings.Cut(text, quote)
	if !closed {
		return "", "", errors.New("the quote is not closed on this line")
	}
	next := trimLeft(rest)
	if !isEnd(next) && (next == rest || !laterFlag.MatchString(next)) {
		return "", "", errors.New("there is text after the closing quote; put a value that contains quotes into the other kind of quotes")
	}
	if m := laterFlag.FindString(value); m != "" && valueEnd(value) < len(value) {
		return "", "", errors.New("several flags are within one pair of quotes; remove the quotes")
	}
	return value, rest, nil
}

// isEnd reports whether the rest of a line has only a comment or the backslash of a shell script.
func isEnd(rest string) bool {
	rest = trimLeft(strings.TrimPrefix(rest, `\`))
	return rest == "" || rest[0] == '#'
}

func trimLeft(text string) string { return strings.TrimLeftFunc(text, unicode.IsSpace) }
