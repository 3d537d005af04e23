// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/internal/util/plural"
	"github.com/deucaliondb/deucalion/internal/util/redact"
	"github.com/deucaliondb/deucalion/server"
)

func checkConfigCommand(stdout, stderr io.Writer) job {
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
	asJSON := outputFlag(app)
	app.Action(func(*kingpin.ParseContext) error { return o.check() })
	return job{app: app, action: "checking the configuration", work: func(context.Context) error {
		logger := slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
		warnAboutMonths(app, logger)
		if err := checkHelmRollback(); err != nil {
			return err
		}
		files, err := o.checkFiles(*paths, logger)
		if err != nil {
			return err
		}
		if asJSON() {
			err = printJSON(stdout, files)
		} else {
			err = printCheckedFiles(stdout, files)
		}
		failed := slices.DeleteFunc(slices.Clone(files), func(f checkedFile) bool { return f.Error == "" })
		if len(failed) > 0 {
			return fmt.Errorf("%d of %s failed", len(failed), plural.Count(len(files), "file"))
		}
		return err
	}}
}

type checkedFile struct {
	File   string `json:"file"`
	Kind   string `json:"kind"`
	Result string `json:"result"`
	Error  string `json:"error"`
}

// checkedFiles has one element for each file and kind, however often the file is referred to.
type checkedFiles []checkedFile

func (files *checkedFiles) add(kind, path string, err error) {
	i := slices.IndexFunc(*files, func(f checkedFile) bool { return f.Kind == kind && f.File == path })
	if i < 0 {
		i, *files = len(*files), append(*files, checkedFile{File: path, Kind: kind, Result: "ok"})
	}
	if err == nil {
		return
	}
	f, message := &(*files)[i], redact.Error(err).Error()
	if kind == "configuration" && strings.Contains(message, "field groups not found") {
		message += "\nthis looks like a rule file; check the configuration file that lists it in rule_files, " +
			`or run "deucalion rules diff" on its directory`
	}
	if !strings.Contains(f.Error, message) {
		f.Result, f.Error = "failed", strings.TrimSpace(f.Error+"\n"+message)
	}
}

// checkFiles checks the configuration files at paths, and the files that the flags name.
func (o *options) checkFiles(paths []string, logger *slog.Logger) (files checkedFiles, err error) {
	cfg := o.server
	cfg.Logger = logger
	if cfg.Features, err = server.ParseFeatures(o.featureList, logger); err != nil {
		return nil, err
	}
	cfg.File.Optional = len(paths) == 0 && !o.configFileSet
	if len(paths) == 0 || o.configFileSet {
		paths = append(paths, cfg.File.Path)
	}
	for _, path := range paths {
		cfg.File.Path = path
		server.CheckFiles(cfg, files.add)
	}
	for kind, path := range map[string]string{"cluster key": o.access.keyFile, "cluster TLS": o.access.tlsConfig} {
		if path != "" {
			_, err := o.access.credentials(cmp.Or(cfg.Cluster.Node.NodeID, "check"))
			files.add(kind, path, err)
		}
	}
	if len(files) == 0 {
		return nil, errors.New("there is no prometheus.yml in this directory; name the file to check")
	}
	return files, nil
}

func printCheckedFiles(w io.Writer, files checkedFiles) error {
	t := newTable(w, "RESULT", "KIND", "FILE")
	for _, f := range files {
		t.row(f.Result, f.Kind, f.File)
	}
	err := t.flush()
	for _, f := range files {
		if f.Error != "" {
			fmt.Fprintf(w, "\n%s:\n", printable(f.File))
			for line := range strings.SplitSeq(f.Error, "\n") {
				fmt.Fprintln(w, " ", printable(line))
			}
		}
	}
	return err
}
