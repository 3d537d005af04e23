// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"
	"github.com/dustin/go-humanize/english"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/internal/redact"
)

// exitLint is promtool's exit code for valid files that fail --lint-fatal.
const exitLint = 3

type checkedFile struct {
	File   string   `json:"file"`
	Kind   string   `json:"kind"`
	Result string   `json:"result"`
	Error  string   `json:"error"`
	Lint   []string `json:"lint"`
}

// checkedFiles has one element for each file and kind, however often the file is referred to.
type checkedFiles []checkedFile

// checkReport collects the results of "deucalion check".
type checkReport struct {
	lints     []string
	lintFatal bool
	asJSON    func() bool

	files          checkedFiles
	onlyLintFailed bool
}

// newCheckReport declares the flags of a report. The first of lints is enabled by default.
func newCheckReport(app *kingpin.Application, lints ...string) *checkReport {
	r := &checkReport{asJSON: cli.OutputFlag(app)}
	choices := strings.Join(lints, ", ") + ", all or none"
	selected := app.Flag("lint", "Comma separated checks for likely mistakes in valid files: "+choices+".").Default(lints[0]).String()
	app.Flag("lint-fatal", "Exit with 3 if the files are valid, but --lint has a finding.").BoolVar(&r.lintFatal)
	app.Action(func(*kingpin.ParseContext) error {
		r.lints = strings.Split(*selected, ",")
		known := append([]string{"", "all", "none"}, lints...)
		switch {
		case slices.ContainsFunc(r.lints, func(name string) bool { return !slices.Contains(known, name) }):
			return errors.New("--lint must list " + choices)
		case slices.Contains(r.lints, "none"):
			r.lints = nil
		case slices.Contains(r.lints, "all"):
			r.lints = lints
		}
		return nil
	})
	return r
}

// file returns the result for a file, which it adds if necessary.
func (r *checkReport) file(kind, path string) *checkedFile {
	i := slices.IndexFunc(r.files, func(f checkedFile) bool { return f.Kind == kind && f.File == path })
	if i < 0 {
		i = len(r.files)
		r.files = append(r.files, checkedFile{File: path, Kind: kind, Result: "ok", Lint: []string{}})
	}
	return &r.files[i]
}

func (r *checkReport) add(kind, path string, err error) {
	f := r.file(kind, path)
	if err == nil {
		return
	}
	message := redact.Error(err).Error()
	// The YAML library names an unknown field only in the text of its error.
	if kind == "configuration" && strings.Contains(message, "field groups not found") {
		message += "\n" + `this looks like a rule file; use "deucalion check rules"`
	}
	if !strings.Contains(f.Error, message) {
		f.Result, f.Error = "failed", strings.TrimSpace(f.Error+"\n"+message)
	}
}

func (r *checkReport) addLint(check, kind, path, message string) {
	f := r.file(kind, path)
	if slices.Contains(r.lints, check) && !slices.Contains(f.Lint, message) {
		f.Lint = append(f.Lint, message)
	}
}

// finish prints the report, and returns an error if the check has failed.
func (r *checkReport) finish(stdout, stderr io.Writer) (err error) {
	if r.asJSON() {
		err = cli.PrintJSON(stdout, r.files)
	} else {
		err = printCheckedFiles(stdout, r.files)
	}
	var findings []string
	failed := 0
	for _, f := range r.files {
		for _, message := range f.Lint {
			findings = append(findings, f.File+": "+message)
		}
		if f.Error != "" {
			failed++
		}
	}
	cli.PrintWarnings(stderr, findings)
	switch {
	case failed > 0:
		return fmt.Errorf("%d of %s failed", failed, english.Plural(len(r.files), "file", ""))
	case r.lintFatal && len(findings) > 0:
		r.onlyLintFailed = true
		return fmt.Errorf("%s, and --lint-fatal is set", english.Plural(len(findings), "lint finding", ""))
	}
	return err
}

func (r *checkReport) exitCode(usual int) int {
	if r.onlyLintFailed {
		return exitLint
	}
	return usual
}

func printCheckedFiles(w io.Writer, files checkedFiles) error {
	t := cli.NewTable(w, "RESULT", "KIND", "FILE")
	for _, f := range files {
		t.Row(f.Result, f.Kind, f.File)
	}
	err := t.Flush()
	for _, f := range files {
		if f.Error != "" {
			fmt.Fprintf(w, "\n%s:\n", cli.Printable(f.File))
			for line := range strings.SplitSeq(f.Error, "\n") {
				fmt.Fprintln(w, " ", cli.Printable(line))
			}
		}
	}
	return err
}
