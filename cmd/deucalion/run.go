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

	"github.com/prometheus/common/promslog"
	"github.com/prometheus/common/version"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/server"
)

// devVersion is the version of a binary that was built without -ldflags.
const devVersion = "0.1.0-dev"

// Exit codes, as Prometheus has them.
const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
	// exitAgain is for main alone: the program starts anew in its process.
	exitAgain = -1
)

// run is the whole program. It returns the exit code when ctx ends, a signal arrives or the node cannot go on.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	version.Version = cmp.Or(version.Version, devVersion) // a release build sets it with -ldflags
	for _, c := range commands() {
		if len(args) > 0 && args[0] == c.name {
			return c.run(ctx, args[1:], stdout, stderr)
		}
	}
	opts, code, err := parseFlags(args, stdout, stderr)
	if err != nil {
		fmt.Fprintf(stderr, "Error parsing command line arguments: %s\n", err)
		return exitUsage
	}
	if code != nil { // --help or --version
		return *code
	}
	opts.log.Writer = stderr
	logger := promslog.New(&opts.log)
	slog.SetDefault(logger) // net/http's HTTP/2 writes to the log package, which goes there now
	klog.SetSlogLogger(logger.With("component", "k8s_client_runtime"))
	warnings := slog.NewLogLogger(logger.Handler(), slog.LevelWarn).Writer()
	rest.SetDefaultWarningHandler(rest.NewWarningWriter(warnings, rest.WarningWriterOptions{Deduplicate: true})) // each once, not with each request
	cfg := opts.server
	cfg.Logger, cfg.ApplyRuntime = logger, opts.applyRuntime
	if cfg.Features, err = server.ParseFeatures(opts.featureList, logger); err != nil {
		fmt.Fprintf(stderr, "Error parsing feature list: %s\n", err)
		return exitFailed
	}
	opts.ignored.warn(logger)
	srv, err := server.New(cfg)
	if err != nil {
		logger.Error(fmt.Sprintf("Error loading config (--config.file=%s)", cfg.File.Path), "err", err)
		return exitUsage
	}
	opts.process.apply(logger)
	if err := opts.applyRuntime(srv.RuntimeConfig()); err != nil {
		logger.Error("Error applying the runtime section of the config", "err", err)
		return exitUsage
	}
	logger.Info("Starting Deucalion", "version", version.Info(), "build_context", version.BuildContext())
	if err := serve(ctx, srv, logger); err != nil {
		logger.Error("Deucalion ended", "err", err)
		if errors.Is(err, fsm.ErrOtherLog) {
			return exitAgain
		}
		return exitFailed
	}
	logger.Info("See you next time!")
	return exitOK
}
