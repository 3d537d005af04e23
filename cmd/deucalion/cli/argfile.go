// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

// The code in argfile*.go replaces each @FILE on a command line with the arguments in that file.
//
// kingpin can do that too, but takes every line literally, so that a quote, a comment or a second
// flag silently becomes part of a value. Errors never quote a value, which may hold a password.
//
// The syntax of a file is:
//
//   - The encoding is UTF-8, or UTF-16 with a byte order mark. Blank lines, indentation and a
//     backslash at the end of a line are ignored.
//   - A space works like an equals sign. A value ends before a # or another flag that follows a
//     space, unless it is in single or double quotes. Variables, ~ and escapes are not expanded.
//   - A line @OTHER includes another file. Relative paths start at the working directory.
//   - A flag that takes one value must appear only once in all files and on the command line.

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

const (
	maxFileBytes = 16 << 20
	// maxDepth ends the expansion of a file that includes itself.
	maxDepth = 16
)

// Arg is an argument and the place where it was written.
type Arg struct {
	Text string
	// File is empty for an argument on the command line.
	File string
	Line int
}

// Place returns the file and line of the argument, or "the command line".
func (a Arg) Place() string {
	if a.File == "" {
		return "the command line"
	}
	return fmt.Sprintf("%s, line %d", a.File, a.Line)
}

// Texts returns the text of each argument.
func Texts(args []Arg) []string {
	texts := make([]string, len(args))
	for i, arg := range args {
		texts[i] = arg.Text
	}
	return texts
}

// ExpandArgFiles returns args with the contents of their files. The flags of app determine which
// words are values. A flag and a value on the same line become one argument, --name=value.
func ExpandArgFiles(args []string, app *kingpin.Application) ([]Arg, error) {
	e := &expansion{app: app}
	for i, text := range args {
		// The systemd unit names a file that DEUCALION_FLAGS may name too.
		if strings.HasPrefix(text, "@") && !e.flagsEnded && slices.Contains(args[:i], text) {
			continue
		}
		if err := e.add(Arg{Text: text}, 0); err != nil {
			return nil, err
		}
	}
	return e.args, nil
}

type expansion struct {
	app  *kingpin.Application
	args []Arg
	// flagsEnded is set after "--", from where @ has no special meaning.
	flagsEnded bool
}

func (e *expansion) add(arg Arg, depth int) error {
	path, isFile := strings.CutPrefix(arg.Text, "@")
	if !isFile || e.flagsEnded {
		e.flagsEnded = e.flagsEnded || arg.Text == "--"
		e.args = append(e.args, arg)
		return nil
	}
	if depth == maxDepth {
		return fmt.Errorf("%s: the file of arguments includes itself", arg.Place())
	}
	lines, err := readLines(path)
	if err != nil && arg.File != "" {
		return fmt.Errorf("%s: %w", arg.Place(), err)
	}
	if err != nil {
		return err
	}
	for i, line := range lines {
		next := Arg{File: path, Line: i + 1}
		texts, err := e.split(line)
		if err != nil {
			return fmt.Errorf("%s: %w", next.Place(), err)
		}
		for _, next.Text = range texts {
			if err := e.add(next, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

func readLines(path string) ([]string, error) {
	raw, err := readFile(path)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		// The shell may have split a URL at a space in its password.
		mayBePassword := strings.Contains(path, "@") || !strings.ContainsAny(path, "/.")
		if mayBePassword {
			return nil, fmt.Errorf("an argument that starts with @ must name a readable file of arguments: %w", pathErr.Err)
		}
		return nil, fmt.Errorf("cannot read the file of arguments %s: %w", path, pathErr.Err)
	}
	if err != nil {
		return nil, err
	}
	text, err := textfile.DecodePlain(raw)
	if err != nil {
		return nil, fmt.Errorf("%s, %w", path, err)
	}
	return strings.Split(text, "\n"), nil
}

func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if len(raw) > maxFileBytes {
		return nil, fmt.Errorf("the file of arguments %s is larger than %d MiB", path, maxFileBytes>>20)
	}
	return raw, err
}
