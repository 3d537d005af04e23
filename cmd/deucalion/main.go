// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Command deucalion runs one node of a Deucalion cluster: a Prometheus server whose samples are
// replicated with Raft. Without any cluster flags, the node forms a single-node cluster and serves
// immediately.
//
// This package parses flags, handles signals and other process-wide settings, and implements the
// administrative subcommands. The server itself is in package server.
package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"github.com/prometheus/common/version"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func main() {
	setDefaultVersion()
	environment := os.Environ() // The server sets GOGC, which must not look like the user's choice.
	code := run(context.Background(), os.Args[1:], os.Stdout, os.Stderr)
	if code == exitRestart {
		// Prefer argv[0]. It may be a symbolic link, which determines the process name.
		name, err := exec.LookPath(os.Args[0])
		if err != nil {
			name, err = os.Executable()
		}
		if err == nil {
			err = syscall.Exec(name, os.Args, environment)
		}
		fmt.Fprintln(os.Stderr, "Failed to restart the process:", err)
		code = cli.ExitFailed
	}
	os.Exit(code)
}

// setDefaultVersion sets the version of a binary that was built without -ldflags. It is not part of
// run, which tests call concurrently.
func setDefaultVersion() {
	version.Version = cmp.Or(version.Version, config.DefaultVersion)
}
