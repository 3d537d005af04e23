// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// cleanupTime is how long a process may take to stop its children, such as a Docker engine.
const cleanupTime = 30 * time.Second

// execute runs a command and returns the CPU time of it and of the children that it waited for.
func execute(ctx context.Context, command []string, dir string, env []string, timeout time.Duration, out io.Writer) (time.Duration, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("timed out after %s", timeout))
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, env, out, out
	// The go command does not pass signals on, so they go to the whole process group.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = cleanupTime
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	err := errors.Join(cmd.Wait(), context.Cause(ctx))
	return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), err
}

// git returns the output of a git command.
func git(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return string(out), nil
}

// gitFiles returns the file names that a git subcommand lists.
func gitFiles(ctx context.Context, subcommand string, args ...string) ([]string, error) {
	out, err := git(ctx, append([]string{subcommand, "-z"}, args...)...)
	return strings.FieldsFunc(out, func(r rune) bool { return r == 0 }), err
}
