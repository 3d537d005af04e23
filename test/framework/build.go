// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package framework

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// PrebuiltEnv is the environment variable in which test/runner lists the programs that it has built
// for a test. If it is set, nothing is compiled, because a compiler would disturb timed tests.
const PrebuiltEnv = "DEUCALION_PREBUILT"

// CompilerEnv lets the compiler and the linker use more memory, which saves CPU time.
const CompilerEnv = "GOGC=400"

// buildTimeout limits a build, including the wait for another process that builds the same binary.
const buildTimeout = 30 * time.Minute

// startDir is the initial working directory, which a test may leave.
var startDir, _ = os.Getwd()

// Root returns the absolute path of the repository in which the process started.
func Root() (string, error) {
	for dir := startDir; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "test", "framework", "build.go")); err == nil {
			return dir, nil
		}
	}
	return "", fmt.Errorf("the working directory %q is outside the repository", startDir)
}

// Build returns the absolute path of the program's binary, after bringing it up to date. All test
// packages share the binary, so it is linked only once.
func (p Program) Build(ctx context.Context) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(root, "bin", "test", p.Name)
	bin := filepath.Join(dir, path.Base(p.pkg))
	if names, ok := os.LookupEnv(PrebuiltEnv); ok {
		if !slices.Contains(strings.Fields(names), p.Name) {
			return "", fmt.Errorf("the program %q was not built; add it to this job's programs in test/runner", p.Name)
		}
		return bin, nil
	}

	ctx, cancel := context.WithTimeout(ctx, buildTimeout)
	defer cancel()
	lock, err := Lock(ctx, dir)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := p.compile(ctx, root, bin); err != nil {
		return "", fmt.Errorf("build %s: %w", p.Name, err)
	}
	return bin, nil
}

// compile runs "go build", which keeps a binary that is up to date.
func (p Program) compile(ctx context.Context, root, bin string) error {
	scratch, err := os.MkdirTemp("", "deucalion-build-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)

	source := filepath.Join(root, p.module)
	if p.commit != "" {
		source = filepath.Join(scratch, "source")
		checkout := exec.CommandContext(ctx, filepath.Join(root, "test/tools/scripts/checkout.sh"), p.commit, source)
		checkout.Dir = root
		if err := run(checkout); err != nil {
			return err
		}
	}
	ldflags := "-ldflags=-w " + p.ldflags
	if p.fastClock != 0 {
		imports, err := p.fastClockImports(ctx, source, scratch, filepath.Dir(bin))
		if err != nil {
			return err
		}
		ldflags += " '-importcfg=" + imports + "'" // It overrides the one that "go build" passes.
	}
	cmd := p.goCommand(ctx, source, "build", ldflags, "-o", bin)
	if p.race {
		cmd.Args = append(cmd.Args, "-race")
		cmd.Env = append(cmd.Env, "CGO_ENABLED=1") // The race detector requires cgo.
	}
	if p.clock {
		if err := overlay(ctx, cmd, scratch, adjustableClock...); err != nil {
			return err
		}
	}
	cmd.Args = append(cmd.Args, p.pkg)
	return run(cmd)
}

// goCommand returns a go command in dir, with the flags that select entries of the build cache.
func (p Program) goCommand(ctx context.Context, dir, verb string, args ...string) *exec.Cmd {
	// With -trimpath the build cache ignores directories, so commits and clones share it.
	cmd := exec.CommandContext(ctx, "go", verb, "-buildvcs=false", "-trimpath", "-tags="+p.tags)
	cmd.Args = append(cmd.Args, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", CompilerEnv)
	return cmd
}

func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
}

// Lock creates dir and locks it against other processes until the returned file is closed. It waits
// for the lock until ctx is done.
func Lock(ctx context.Context, dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			return f, nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) || ctx.Err() != nil {
			return nil, errors.Join(fmt.Errorf("lock %s: %w", dir, err), f.Close())
		}
		time.Sleep(100 * time.Millisecond)
	}
}
