// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// flagInError finds the name of the flag in the errors of kingpin and of parseExpanded.
var flagInError = regexp.MustCompile(`(?s)^(?:--([^:\s]+): |[a-z ]*flag '-{0,2}([^']+)')`)

const lineAdvice = "write flags as --name=value, and start comments with #"

// argFileError is an error in a file of arguments.
type argFileError struct {
	error
	// args is the command line with the contents of its files. It is nil if they could not be read.
	args []Arg
}

// ParseArgs is like app.Parse, but reads each @FILE with ExpandArgFiles.
func ParseArgs(app *kingpin.Application, args []string) error {
	expanded, err := ExpandArgFiles(args, app)
	if err != nil {
		return argFileError{error: err}
	}
	err = parseExpanded(app, Texts(expanded))
	if err == nil {
		return checkInputFiles(app, expanded)
	}
	if slices.ContainsFunc(expanded, isFromFile) {
		return argFileError{err, expanded}
	}
	return err
}

// checkInputFiles rejects a line of an argument file that became one of the command's input files,
// but names no file. The command would print the line, which may hold a password.
func checkInputFiles(app *kingpin.Application, args []Arg) error {
	inputs := inputFiles(app)
	for _, arg := range args {
		if !isFromFile(arg) || !slices.Contains(inputs, asParsed(arg)) {
			continue
		}
		if _, err := os.Lstat(arg.Text); errors.Is(err, fs.ErrNotExist) {
			return argFileError{error: fmt.Errorf("%s: this is neither a flag nor an existing file; %s%s", arg.Place(), lineAdvice, oddity(arg))}
		}
	}
	return nil
}

// inputFiles returns the values of the repeatable positional argument "file", if app has one.
func inputFiles(app *kingpin.Application) []string {
	clause := app.GetArg("file")
	if clause == nil {
		return nil
	}
	if value, ok := clause.Model().Value.(kingpin.Getter); ok {
		if files, ok := value.Get().(*[]string); ok {
			return *files
		}
	}
	return nil
}

// asParsed returns the text of a positional argument as kingpin reports it.
func asParsed(arg Arg) string {
	if arg.Text == "-" {
		return ""
	}
	return arg.Text
}

// oddity returns a suffix for an error that names a character of arg that is hard to see, or "".
func oddity(arg Arg) string {
	name, _, _ := strings.Cut(arg.Text, "=")
	description := cmp.Or(textfile.DescribeInvisible(name), textfile.DescribePunctuation(name))
	if description == "" {
		return ""
	}
	return "; the argument " + description
}

func isFromFile(arg Arg) bool { return arg.File != "" }

// explainArgFile is like UsageError, but adds the file and line of the offending argument.
func (c Command) explainArgFile(e argFileError) error {
	if e.args == nil {
		return e.error
	}
	err := c.UsageError(e.error, Texts(e.args))
	culprits := e.culprits()
	if !slices.ContainsFunc(culprits, isFromFile) {
		return err
	}
	var places []string
	for _, arg := range culprits {
		places = append(places, arg.Place())
	}
	switch {
	case strings.HasSuffix(e.Error(), "cannot be repeated"):
		return fmt.Errorf("%w; it is set in %s; remove all but one", err, strings.Join(places, ", and in "))
	case strings.HasPrefix(err.Error(), "unexpected argument"), strings.HasPrefix(err.Error(), "unknown command"):
		err = errors.New("this is not a flag; " + lineAdvice)
	}
	return fmt.Errorf("%s: %w%s", strings.Join(places, ", or "), err, oddity(culprits[0]))
}

// culprits returns the arguments that the error is about.
func (e argFileError) culprits() (found []Arg) {
	stray, isStray := strings.CutPrefix(e.Error(), "unexpected ")
	var flag string
	m := flagInError.FindStringSubmatch(e.Error())
	if m != nil {
		flag = m[1] + m[2]
	}
	for _, arg := range e.args {
		name, value, hasValue := strings.Cut(arg.Text, "=")
		isLongFlag := flag != "" && (name == "--"+flag || name == "--no-"+flag)
		isShortFlag := len(flag) == 1 && strings.HasPrefix(name, "-"+flag)
		hasStrayText := isStray && (asParsed(arg) == stray || hasValue && value == stray)
		if isLongFlag || isShortFlag || hasStrayText {
			found = append(found, arg)
		}
	}
	return found
}
