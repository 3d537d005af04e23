// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package mutation

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
)

const (
	buildTimeout = 20 * time.Minute
	testTimeout  = 15 * time.Minute
)

// binaries are test binaries and a server that contain all bugs.
type binaries struct{ root, dir string }

// build compiles the binaries that the tests need. It uses the compiler flags of package framework,
// so that packages which import no patched code come from the build cache.
func build(t *testing.T, tests []test) *binaries {
	ctx, cancel := context.WithTimeout(t.Context(), buildTimeout)
	defer cancel()
	root := repository(t)
	dir := filepath.Join(root, "bin", "test", "mutation")
	lock, err := framework.Lock(ctx, dir)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, lock.Close()) })

	flags := []string{
		"-buildvcs=false", "-trimpath", "-overlay=" + writeOverlay(t, root), "-o=" + dir + "/",
		"-tags=" + framework.Tags + ",e2e,simulation",
		"-ldflags=-w -checklinkname=0", // The simulation accesses a variable of the Go runtime.
	}
	compile := func(command []string, packages ...string) {
		cmd := exec.CommandContext(ctx, "go", slices.Concat(command, flags, packages)...)
		cmd.Dir = root
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "compile the patched source:\n%s", out)
	}
	var packages []string
	needsServer := false
	for _, x := range tests {
		packages = append(packages, "./"+x.pkg)
		needsServer = needsServer || x.servers
	}
	start := time.Now()
	compile([]string{"test", "-c", "-vet=off"}, packages...)
	if needsServer {
		compile([]string{"build"}, "./cmd/deucalion")
	}
	t.Logf("compiled in %s", time.Since(start).Round(time.Second))
	return &binaries{root: root, dir: dir}
}

// writeOverlay writes the patched files, and returns the argument for the go command's -overlay.
func writeOverlay(t *testing.T, root string) string {
	files, err := patchedFiles(os.DirFS(root), bugs)
	require.NoError(t, err)
	dir := t.TempDir()
	replace := map[string]string{}
	for name, text := range files {
		patched := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(patched), 0o755))
		require.NoError(t, os.WriteFile(patched, []byte(text), 0o644))
		replace[name] = patched
	}
	encoded, err := json.Marshal(map[string]any{"Replace": replace})
	require.NoError(t, err)
	overlay := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(overlay, encoded, 0o644))
	return overlay
}

// run runs a test with the named bug, or without a bug if the name is empty.
func (b *binaries) run(ctx context.Context, x test, bugName string) result {
	// The binary's own timeout comes first, because it prints the goroutines.
	ctx, cancel := context.WithTimeout(ctx, testTimeout+time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(b.dir, path.Base(x.pkg)+".test"),
		"-test.v", "-test.run=^"+x.name+"$", "-test.timeout="+testTimeout.String())
	cmd.Dir = filepath.Join(b.root, x.pkg)
	cmd.WaitDelay = 10 * time.Second
	// The caller's seed or number of runs would change which assertions fail.
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "DEUCALION_") })
	cmd.Env = append(cmd.Env, bugEnv+"="+bugName, "DEUCALION_BIN="+filepath.Join(b.dir, "deucalion"))
	cmd.Env = append(cmd.Env, strings.Fields(x.env)...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		out = append(out, err.Error()...)
	}
	return result{exitCode: cmd.ProcessState.ExitCode(), output: string(out)}
}
