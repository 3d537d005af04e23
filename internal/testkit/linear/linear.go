// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package linear checks register histories for linearizability with Porcupine. The checker runs as
// a separate program with its own module, in judge/, so that Porcupine is not a dependency of the
// main module.
package linear

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
)

// Operation is a write to a register or a linearizable read. The register is monotonic: writing a
// value below the current one has no effect. Times are in nanoseconds. A write with an unknown
// outcome has a Return time of math.MaxInt64.
type Operation struct {
	Client       int
	Write        int64 // 0 for a read
	Read         int64
	Call, Return int64
}

// startDir is the initial working directory, which a test may leave. On an error it is empty, which
// selects the current one.
var startDir, _ = os.Getwd()

// Check checks each history and returns a description of its problem, or "" if it is linearizable.
// It requires the go command, and that the process started within the main module.
func Check(ctx context.Context, histories [][]Operation) ([]string, error) {
	in, err := json.Marshal(histories)
	if err != nil {
		return nil, err
	}
	list := exec.CommandContext(ctx, "go", "list", "-f", "{{.Dir}}", reflect.TypeFor[Operation]().PkgPath())
	list.Dir = startDir
	dir, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("find the checker's source: %w", err)
	}
	cmd := exec.CommandContext(ctx, "go", "run", "-buildvcs=false", ".")
	cmd.Dir, cmd.Stdin = filepath.Join(string(bytes.TrimSpace(dir)), "judge"), bytes.NewReader(in)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("check histories: %w: %s", err, &stderr)
	}
	var findings []string
	return findings, json.Unmarshal(out, &findings)
}
