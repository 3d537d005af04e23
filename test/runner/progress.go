// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
)

const progressDir = "bin/test/passed"

// progress records which jobs have passed, so that "make test-all" can resume. A result holds only
// for the same files, Go version and options.
type progress struct{ inputs []byte }

func loadProgress(ctx context.Context) (*progress, error) {
	files, err := gitFiles(ctx, "ls-files", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return nil, fmt.Errorf("this target needs a git clone: %w", err)
	}
	slices.Sort(files)
	h := sha256.New()
	for _, file := range files {
		content, err := os.ReadFile(file)
		fmt.Fprintln(h, file, sha256.Sum256(content), err) // A deleted file counts as a change.
	}
	fmt.Fprintln(h, suiteVariables(), os.Getenv("GOFLAGS"), runtime.Version())
	return &progress{inputs: h.Sum(nil)}, os.MkdirAll(progressDir, 0o755)
}

// marker returns the file that holds the inputs with which j last passed.
func (p *progress) marker(j job) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%#v", j))
	return filepath.Join(progressDir, fmt.Sprintf("%s-%x", j.name, sum[:8]))
}

func (p *progress) passed(j job) bool {
	inputs, err := os.ReadFile(p.marker(j))
	return err == nil && bytes.Equal(inputs, p.inputs)
}

func (p *progress) record(j job, passed bool) error {
	if passed {
		return os.WriteFile(p.marker(j), p.inputs, 0o644)
	}
	return os.RemoveAll(p.marker(j))
}
