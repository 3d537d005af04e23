// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// sharedInputs decide how every job is built and run.
const sharedInputs = "go.mod go.sum Makefile .ci/ test/framework/ test/runner/ test/testkit/ test/tools/"

// systemPackages lists the versions of the programs that "make deps" installs.
const systemPackages = "/var/lib/dpkg/status"

// results records the inputs with which each job has last passed, so that the gate can omit the job,
// and "make test-all" can resume. The records depend only on the contents of files, so all clones on
// a machine can share them.
type results struct {
	dir         string
	files       []hashedFile // Sorted by name.
	environment string
}

type hashedFile struct{ name, hash string }

func hashFile(name string) hashedFile {
	content, err := os.ReadFile(name)
	return hashedFile{name, fmt.Sprintf("%x %v", sha256.Sum256(content), err)} // A deleted file counts as a change.
}

// loadResults hashes the working tree, and keeps the records in dir.
func loadResults(ctx context.Context, dir string) (*results, error) {
	names, err := gitFiles(ctx, "ls-files", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return nil, fmt.Errorf("this target needs a git clone: %w", err)
	}
	slices.Sort(names)
	r := &results{dir: dir}
	for _, name := range names {
		r.files = append(r.files, hashFile(name))
	}
	r.environment = fmt.Sprintln(suiteVariables(), os.Getenv("GOFLAGS"), runtime.Version(), hashFile(systemPackages))
	return r, os.MkdirAll(dir, 0o755)
}

// hasInput reports whether a change of the file makes the job run again.
func (j job) hasInput(file string) bool {
	if j.inputs == "" {
		return true
	}
	prefixes := strings.Fields(j.inputs + " " + sharedInputs)
	for pkg := range strings.FieldsSeq(j.packages) {
		prefixes = append(prefixes, pkg+"/")
	}
	if strings.HasSuffix(file, "_test.go") && j.command == nil {
		return j.hasPackage(test{module: ".", dir: path.Dir(file)}) // No other package can import it.
	}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(file, prefix) })
}

func (r *results) fingerprint(j job) []byte {
	h := sha256.New()
	for _, file := range r.files {
		if j.hasInput(file.name) {
			fmt.Fprintln(h, file)
		}
	}
	fmt.Fprint(h, r.environment)
	return h.Sum(nil)
}

// recordFile returns the file that holds the fingerprint with which j has last passed. Other options,
// such as a seed, make another job.
func (r *results) recordFile(j job) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%#v", j))
	return filepath.Join(r.dir, fmt.Sprintf("%s-%x", j.name, sum[:8]))
}

// passed reports whether the latest run of j has passed, and had the current inputs.
func (r *results) passed(j job) bool {
	recorded, err := os.ReadFile(r.recordFile(j))
	return err == nil && bytes.Equal(recorded, r.fingerprint(j))
}

func (r *results) record(j job, passed bool) error {
	if passed {
		return os.WriteFile(r.recordFile(j), r.fingerprint(j), 0o644)
	}
	return os.RemoveAll(r.recordFile(j))
}
