// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/internal/argfile"
)

// flagInError finds the name of the flag in the errors of kingpin and of parseExpanded.
var flagInError = regexp.MustCompile(`(?s)^(?:--([^:\s]+): |[a-z ]*flag '-{0,2}([^']+)')`)

// argFileError is an error in a file of arguments.
type argFileError struct {
	error
	// args is the command line with the contents of its files. It is nil if they could not be read.
	args []argfile.Arg
}

// ParseArgs is like app.Parse, but reads each @FILE with package argfile.
func ParseArgs(app *kingpin.Application, args []string) error {
	expanded, err := argfile.Expand(args, app)
	if err != nil {
		return argFileError{error: err}
	}
	err = parseExpanded(app, argfile.Texts(expanded))
	if err != nil && slices.ContainsFunc(expanded, isFromFile) {
		return argFileError{err, expanded}
	}
	return err
}

func isFromFile(arg argfile.Arg) bool { return arg.File != "" }

// explainArgFile is like UsageError, but adds the file and line of the offending argument.
func (c Command) explainArgFile(e argFileError) error {
	if e.args == nil {
		return e.error
	}
	err := c.UsageError(e.error, argfile.Texts(e.args))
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
		err = errors.New("this is not a flag; write flags as --name=value, and start comments with #")
	}
	return fmt.Errorf("%s: %w", strings.Join(places, ", or "), err)
}

// culprits returns the arguments that the error is about.
func (e argFileError) culprits() (found []argfile.Arg) {
	stray, isStray := strings.CutPrefix(e.Error(), "unexpected ")
	var flag string
	if m := flagInError.FindStringSubmatch(e.Error()); m != nil {
		flag = m[1] + m[2]
	}
	for _, arg := range e.args {
		name, value, hasValue := strings.Cut(arg.Text, "=")
		isLongFlag := flag != "" && (name == "--"+flag || name == "--no-"+flag)
		isShortFlag := len(flag) == 1 && strings.HasPrefix(name, "-"+flag)
		hasStrayText := isStray && (arg.Text == stray || hasValue && value == stray)
		if isLongFlag || isShortFlag || hasStrayText {
			found = append(found, arg)
		}
	}
	return found
}
