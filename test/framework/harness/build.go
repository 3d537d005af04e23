// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/tsdb/fileutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/local"
)

// buildTimeout limits a build, including the wait for another process that builds the same binary.
const buildTimeout = 15 * time.Minute

// Main builds the binary with the given build tags, runs the package's tests and exits. Call it
// from TestMain. It passes the binary's path to New in DEUCALION_BIN.
func Main(m *testing.M, tags ...string) {
	os.Exit(run(m, tags))
}

func run(m *testing.M, tags []string) int {
	private, err := os.MkdirTemp("", "deucalion-bin-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(private)
	variant := "deucalion-" + strings.Join(tags, ",")
	if os.Getenv("DEUCALION_RACE") == "1" {
		variant += "-race"
	}
	bin, err := build(context.Background(), variant, private, func(ctx context.Context, dir string) (string, error) {
		return local.Build(ctx, dir, "", tags...)
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	if err := os.Setenv("DEUCALION_BIN", bin); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// BuildStock returns the path of a stock Prometheus binary of the release that Deucalion is based
// on. It builds one, which may take minutes, unless DEUCALION_STOCK_BIN is set. The calling test
// must be in a direct subdirectory of test/.
func BuildStock(t *testing.T) string {
	t.Helper()
	if bin := os.Getenv("DEUCALION_STOCK_BIN"); bin != "" {
		return bin
	}
	return buildModule(t, "stock", "github.com/prometheus/prometheus/cmd/prometheus", "-tags=remove_all_sd",
		// Prometheus sends this version in its User-Agent header.
		"-ldflags=-X github.com/prometheus/common/version.Version=3.16.0")
}

// BuildThanos is like BuildStock for the Thanos release of test/tools/thanos. DEUCALION_THANOS names
// another binary.
func BuildThanos(t *testing.T) string {
	t.Helper()
	if bin := os.Getenv("DEUCALION_THANOS"); bin != "" {
		return bin
	}
	return buildModule(t, "thanos", "github.com/thanos-io/thanos/cmd/thanos", "-tags=disable_grpc_modules,slicelabels", "-ldflags=-w")
}

// BuildVMAgent is like BuildStock for the vmagent of test/tools/victoria.
func BuildVMAgent(t *testing.T) string {
	t.Helper()
	return buildModule(t, "victoria", "github.com/VictoriaMetrics/VictoriaMetrics/app/vmagent", "-ldflags=-w")
}

// buildModule builds a main package with the dependencies of a module in test/.
func buildModule(t *testing.T, module, pkg string, flags ...string) string {
	t.Helper()
	bin, err := build(t.Context(), module, t.TempDir(), func(ctx context.Context, dir string) (string, error) {
		bin := filepath.Join(dir, filepath.Base(pkg))
		args := append([]string{"build", "-buildvcs=false", "-o", bin}, flags...)
		cmd := exec.CommandContext(ctx, "go", append(args, pkg)...)
		cmd.Dir = filepath.Join("..", module)
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("go build: %w\n%s", err, out)
		}
		return bin, nil
	})
	require.NoError(t, err)
	return bin
}

// build calls compile with the directory for one variant of a binary. That is private, unless
// DEUCALION_BUILD_DIR is the absolute path of a directory that test packages share. Each variant is
// then linked only once, because "go build" keeps an output file that is up to date.
func build(ctx context.Context, variant, private string, compile func(ctx context.Context, dir string) (string, error)) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, buildTimeout)
	defer cancel()
	shared := os.Getenv("DEUCALION_BUILD_DIR")
	if shared == "" {
		return compile(ctx, private)
	}
	dir := filepath.Join(shared, variant)
	var lock fileutil.Releaser
	err := local.Poll(ctx, func(context.Context) (err error) {
		lock, _, err = fileutil.Flock(filepath.Join(dir, "lock")) // Also creates dir.
		return err
	})
	if err != nil {
		return "", fmt.Errorf("lock %s: %w", dir, err)
	}
	defer func() { _ = lock.Release() }()
	return compile(ctx, dir)
}
