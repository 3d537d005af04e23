// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/server"
	"github.com/deucaliondb/deucalion/server/reload"
)

func checkConfigCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion check config", "Check the files that a node reads, without contacting a server or writing a file. "+
		"All flags of the server are accepted. Name the other files with --web.config.file, --web.roles.file, --objstore.config-file, "+
		"--storage.retention.policy-file, --cluster.key-file and --cluster.tls-config.")
	o := &options{}
	o.flags(app)
	for _, f := range app.Model().Flags {
		if f.Name != "help" {
			app.GetFlag(f.Name).Hidden()
		}
	}
	paths := app.Arg("file", "Prometheus configuration files. Default: --config.file, or else prometheus.yml.").Strings()
	syntaxOnly := app.Flag("syntax-only", "Skip the files that the configuration refers to, such as rules, targets and secrets. Files that flags name are still checked in full.").Bool()
	report := newCheckReport(app, "duplicate-rules", "too-long-scrape-interval")
	app.Action(func(*kingpin.ParseContext) error { return o.check() })
	return cli.Job{App: app, Action: "checking the configuration", ExitCode: report.exitCode, Work: func(context.Context) error {
		logger := warningLogger(stderr)
		warnAboutMonths(app, logger)
		if err := checkHelmRollback(stderr); err != nil {
			return err
		}
		checker := reload.FileChecker{Report: report.add, Lint: report.addLint, SyntaxOnly: *syntaxOnly}
		if err := o.checkFiles(checker, *paths, logger); err != nil {
			return err
		}
		if len(report.files) == 0 {
			return errors.New("there is no prometheus.yml in this directory; name the file to check")
		}
		return report.finish(stdout, stderr)
	}}
}

func checkRulesCommand(stdout, stderr io.Writer) cli.Job {
	app := kingpin.New("deucalion check rules", "Check files for rule_files, without contacting a server.")
	paths := app.Arg("file", "Rule files. Default: standard input.").Strings()
	features := app.Flag("enable-feature", "Comma separated features of the server, such as promql-experimental-functions.").Strings()
	report := newCheckReport(app, "duplicate-rules")
	return cli.Job{App: app, Action: "checking the rules", ExitCode: report.exitCode, Work: func(ctx context.Context) (err error) {
		cfg := server.Config{Logger: warningLogger(stderr)}
		if cfg.Features, err = server.ParseFeatures(*features, cfg.Logger); err != nil {
			return err
		}
		checker := reload.FileChecker{Report: report.add, Lint: report.addLint}
		if len(*paths) == 0 {
			text, err := readStdin(ctx)
			if err != nil {
				return err
			}
			checker.CheckRules(cfg.ReloadOptions(), "standard input", text)
		}
		for _, path := range *paths {
			text, err := os.ReadFile(path)
			if err != nil {
				report.add("rules", path, err)
				continue
			}
			checker.CheckRules(cfg.ReloadOptions(), path, text)
		}
		return report.finish(stdout, stderr)
	}}
}

// readStdin reads in the background, because Ctrl-C only cancels ctx and would not end the read.
func readStdin(ctx context.Context) ([]byte, error) {
	var text bytes.Buffer
	done := make(chan error, 1)
	go func() {
		_, err := text.ReadFrom(os.Stdin)
		done <- err
	}()
	select {
	case err := <-done:
		return text.Bytes(), err
	case <-ctx.Done():
		return nil, errors.New("interrupted while reading standard input; name the files to check")
	}
}

func warningLogger(stderr io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// checkFiles checks the configuration files at paths, and the files that the flags name.
func (o *options) checkFiles(checker reload.FileChecker, paths []string, logger *slog.Logger) (err error) {
	cfg := o.server
	cfg.Logger = logger
	if cfg.Features, err = server.ParseFeatures(o.featureList, logger); err != nil {
		return err
	}
	cfg.File.Optional = len(paths) == 0 && !o.configFileSet
	// With pushed configuration, the node ignores --config.file, and its own is the unpacked one.
	ignoresFile := o.configSource == "cluster"
	cfg.File.Pushed = ignoresFile && len(paths) == 0
	if len(paths) == 0 || o.configFileSet && !ignoresFile {
		paths = append(paths, cfg.File.Path)
	}
	for _, path := range paths {
		info, err := os.Stat(path)
		if err == nil && info.IsDir() { // as for "deucalion config push"
			path = filepath.Join(path, "prometheus.yml")
		}
		cfg.File.Path = path
		checker.Check(cfg.ReloadOptions(), cfg.Query.Engine.LookbackDelta)
	}
	for kind, path := range map[string]string{"cluster key": o.access.keyFile, "cluster TLS": o.access.tlsConfig} {
		if path != "" {
			_, err := o.access.credentials(cmp.Or(cfg.Cluster.Node.NodeID, "check"))
			checker.Report(kind, path, err)
		}
	}
	return nil
}
