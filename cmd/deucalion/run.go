// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/prometheus/common/promslog"
	"github.com/prometheus/common/version"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/server"
	"github.com/deucaliondb/deucalion/server/reload"
)

// exitRestart is not a real exit code. It makes main re-execute the program in the same process.
const exitRestart = -1

// run runs a subcommand or the server, and returns the exit code. The server runs until ctx is
// canceled, a signal arrives or a fatal error occurs.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if len(args) > 0 {
		switch args[0] {
		case completeFlag:
			printCompletions(stdout, args[1:])
			return cli.ExitOK
		case "--completion-script-bash", "--completion-script-zsh": // as in promtool
			args = []string{"completion", strings.TrimPrefix(args[0], "--completion-script-")}
		}
	}
	c, rest := commands().Find(args)
	if len(rest) == 1 && rest[0] == manualFlag {
		printManual(stdout)
		return cli.ExitOK
	}
	if c.Name != "" {
		return c.Run(ctx, rest, stdout, stderr)
	}
	return runServer(ctx, args, stdout, stderr)
}

func runServer(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	opts, code, err := parseFlags(args, stdout, stderr)
	if err != nil {
		fmt.Fprintf(stderr, "Error parsing command line arguments: %s\n", commands().UsageError(err, args))
		return cli.ExitUsage
	}
	if code != nil { // --help or --version
		return *code
	}
	opts.log.Writer = stderr
	logger := promslog.New(&opts.log)
	// This also captures the log package, which net/http's HTTP/2 code writes to.
	slog.SetDefault(logger)
	klog.SetSlogLogger(logger.With("component", "k8s_client_runtime"))
	warnings := slog.NewLogLogger(logger.Handler(), slog.LevelWarn).Writer()
	// Log each warning from the Kubernetes API once, rather than for every request.
	rest.SetDefaultWarningHandler(rest.NewWarningWriter(warnings, rest.WarningWriterOptions{Deduplicate: true}))
	cfg := opts.server
	cfg.Logger, cfg.ApplyRuntime = logger, opts.applyRuntime
	if cfg.Features, err = server.ParseFeatures(opts.featureList, logger); err != nil {
		fmt.Fprintf(stderr, "Error parsing feature list: %s\n", err)
		return cli.ExitFailed
	}
	opts.ignored.warn(logger)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	cfg.Restart.Begin = func() { cancel(errRestartRequested) }
	if cfg.Restart.InPlace, err = restartsInPlace(); err != nil {
		logger.Error("Invalid environment variable", "err", err)
		return cli.ExitUsage
	}
	srv, err := server.New(cfg)
	if errors.Is(err, reload.ErrRolesFile) {
		logger.Error("Error loading the roles", "err", err)
		return cli.ExitUsage
	}
	if err != nil {
		logger.Error(fmt.Sprintf("Error loading config (--config.file=%s)", cfg.File.Path), "err", err)
		return cli.ExitUsage
	}
	opts.process.apply(logger)
	if err := checkMemoryLimit(memory.Limit()); err != nil {
		logger.Error("Invalid memory limit", "err", err)
		return cli.ExitUsage
	}
	if err := opts.applyRuntime(srv.RuntimeConfig()); err != nil {
		logger.Error("Error applying the runtime section of the config", "err", err)
		return cli.ExitUsage
	}
	go gcPacer.Run(ctx)
	logger.Info("Starting Deucalion", "version", version.Info(), "build_context", version.BuildContext())
	signaled, err := serve(ctx, srv, logger)
	// A signal overrides a restart, because its sender waits for the process to end.
	execAgain := cfg.Restart.InPlace && errors.Is(context.Cause(ctx), errRestartRequested) && !signaled
	return serverExitCode(err, execAgain, logger)
}

// serverExitCode logs why the server has stopped, and returns the exit code.
func serverExitCode(err error, execAgain bool, logger *slog.Logger) int {
	if err != nil {
		logger.Error("Deucalion is exiting because of an error", "err", err)
	}
	switch {
	case execAgain:
		logger.Info("Restarting in place, with the same command line and environment")
		return exitRestart
	case errors.Is(err, fsm.ErrDiverged):
		return exitRestart
	case err != nil:
		return cli.ExitFailed
	}
	logger.Info("See you next time!")
	return cli.ExitOK
}
