// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"
)

const notShown = "not shown, because it may contain a password"

var (
	unknownFlag  = regexp.MustCompile(`(?s)^unknown (long|short) flag '(.*)'$`)
	flagName     = regexp.MustCompile(`^--?[a-zA-Z][a-zA-Z0-9._-]*(\[\])?$`)
	leadingFlag  = regexp.MustCompile(`^(--[a-z][a-z0-9.-]*)[=: ]`)
	quotedValues = regexp.MustCompile(`(?s)['"].*['"]`)
	urlOrLogin   = regexp.MustCompile(`@|://`)
)

// syntaxError is an error in the form of a command line, such as an unknown flag.
type syntaxError struct {
	error
	app *kingpin.Application
}

// parseExpanded is like app.Parse, but names the flag that has an invalid value. kingpin does not
// report the flag, so parseExpanded sets the values again until one fails with the same error.
func parseExpanded(app *kingpin.Application, args []string) error {
	_, err := app.Parse(args)
	if err == nil {
		return nil
	}
	parsed, syntaxErr := app.ParseContext(args)
	if syntaxErr != nil {
		return syntaxError{err, app}
	}
	for _, element := range parsed.Elements {
		clause, ok := element.Clause.(*kingpin.FlagClause)
		if !ok {
			continue
		}
		flag := clause.Model()
		again := flag.Value.Set(*element.Value)
		if again != nil && again.Error() == err.Error() {
			return fmt.Errorf("--%s: %w", flag.Name, err)
		}
	}
	return err
}

// UsageError rewrites an error from kingpin, which quotes the offending argument. That argument may
// be a URL whose flag was forgotten, or a piece of a password that the shell split at a space.
// It matches texts, because kingpin has no types for these errors.
func (c Command) UsageError(err error, args []string) error {
	if inFile, ok := errors.AsType[argFileError](err); ok {
		return c.explainArgFile(inFile)
	}
	message := err.Error()
	if stray, ok := strings.CutPrefix(message, "unexpected "); ok {
		return c.strayArgument(stray, args)
	}
	if m := unknownFlag.FindStringSubmatch(message); m != nil {
		if !flagName.MatchString(m[2]) || withinPassword(m[2], args) {
			return fmt.Errorf("unknown %s flag (%s)", m[1], notShown)
		}
		for _, sub := range c.Subcommands {
			if slices.Contains(args, sub.Name) {
				return fmt.Errorf("%w; the command %q must come before all flags", err, sub.Name)
			}
		}
		if syntax, ok := errors.AsType[syntaxError](err); ok {
			return suggestFlag(syntax, m[2], args)
		}
		return err
	}
	switch {
	case message == "flag 'url' cannot be repeated" && c.Name != "healthcheck":
		return fmt.Errorf("%w; separate several addresses with commas", err)
	case !urlOrLogin.MatchString(message):
		return err
	}
	message = quotedValues.ReplaceAllString(message, "("+notShown+")")
	if !urlOrLogin.MatchString(message) {
		return errors.New(message)
	}
	if flag := leadingFlag.FindStringSubmatch(message); flag != nil {
		return fmt.Errorf("%s: invalid value (%s)", flag[1], notShown)
	}
	return fmt.Errorf("invalid value (%s)", notShown)
}

// withinPassword reports whether the argument that starts with prefix lies between the start of a
// URL and a later @.
func withinPassword(prefix string, args []string) bool {
	i := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, prefix) })
	if i < 0 {
		return false
	}
	name, _, _ := strings.Cut(args[i], "=")
	return strings.Contains(strings.Join(args[:i], " "), ":") && strings.Contains(name+strings.Join(args[i+1:], " "), "@")
}

func (c Command) strayArgument(stray string, args []string) error {
	for i, arg := range args {
		name, value, hasValue := strings.Cut(arg, "=")
		switch {
		case i == 0 && arg == stray && len(c.Subcommands) > 0 && c.Define != nil:
			return fmt.Errorf("%w; to run %q itself, %s", c.UnknownCommand(arg), c.Name, c.strayAdvice(args))
		case i == 0 && arg == stray && len(c.Subcommands) > 0:
			return c.UnknownCommand(arg)
		case arg == stray && slices.ContainsFunc(c.Subcommands, func(sub Command) bool { return sub.Name == arg }):
			return fmt.Errorf("the command %q must come before all flags", arg)
		case arg == stray:
			return fmt.Errorf("unexpected argument at position %d (%s); %s", i+1, notShown, c.strayAdvice(args))
		case hasValue && value == stray && flagName.MatchString(name):
			return fmt.Errorf("%s takes no value; use --%[2]s or --no-%[2]s", name, strings.TrimPrefix(strings.TrimLeft(name, "-"), "no-"))
		}
	}
	return fmt.Errorf("unexpected argument (%s)", notShown)
}

// strayAdvice names the flag for which an argument without one was probably meant: a required flag
// that args lack, or else the flag that selects what the command acts on.
func (c Command) strayAdvice(args []string) string {
	const general = "write flags as --name=value, and quote values with spaces"
	if c.Define == nil {
		return general
	}
	if c.Name == "restart" {
		return "the command restarts all nodes, and takes their address from --url"
	}
	app := c.Define(io.Discard, io.Discard).App
	var candidates []string
	for _, f := range app.Model().Flags {
		if f.Required {
			candidates = append(candidates, f.Name)
		}
	}
	for _, name := range []string{"id", "block", "match", "url"} {
		if len(candidates) == 0 && app.GetFlag(name) != nil {
			candidates = append(candidates, name)
		}
	}
	for _, name := range candidates {
		isGiven := slices.ContainsFunc(args, func(arg string) bool { return arg == "--"+name || strings.HasPrefix(arg, "--"+name+"=") })
		if !isGiven {
			return fmt.Sprintf("did you mean --%s=%s?", name, strings.ToUpper(name))
		}
	}
	return general
}

// UnknownCommand returns the error for a word that is not a subcommand of c.
func (c Command) UnknownCommand(word string) error {
	var similar []string
	for _, sub := range c.Subcommands {
		if len(word) >= 3 && strings.HasPrefix(sub.Name, strings.ToLower(word[:3])) {
			similar = append(similar, fmt.Sprintf("%q", sub.Name))
		}
	}
	if len(similar) > 0 {
		return fmt.Errorf("unknown command; did you mean %s?", strings.Join(similar, " or "))
	}
	return fmt.Errorf("unknown command; %q lists the commands", strings.TrimSpace("deucalion help "+c.Name))
}
