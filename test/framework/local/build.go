// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package local

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Build compiles cmd/deucalion into dir and returns the path of the binary. overlay is a file for
// "go build -overlay", or empty for none.
//
// DEUCALION_RACE=1 enables the race detector. If DEUCALION_BIN is set, Build returns that binary
// and compiles nothing.
func Build(ctx context.Context, dir, overlay string, tags ...string) (string, error) {
	if bin := os.Getenv("DEUCALION_BIN"); bin != "" {
		return filepath.Abs(bin)
	}
	mod, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOMOD: %w", err)
	}
	bin := filepath.Join(dir, "deucalion")
	args := []string{"build", "-buildvcs=false", "-o", bin}
	if overlay != "" {
		args = append(args, "-overlay", overlay)
	}
	if os.Getenv("DEUCALION_RACE") == "1" {
		args = append(args, "-race")
	}
	// Cloud service discovery is about 90% of the code to compile and link, and no test suite uses
	// it.
	args = append(args, "-tags", strings.Join(append(tags, "disable_grpc_modules", "remove_all_sd"), ","))
	cmd := exec.CommandContext(ctx, "go", append(args, "./cmd/deucalion")...)
	cmd.Dir = filepath.Dir(strings.TrimSpace(string(mod)))
	if slices.Contains(args, "-race") {
		cmd.Env = append(os.Environ(), "CGO_ENABLED=1") // The race detector requires cgo.
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return bin, nil
}
