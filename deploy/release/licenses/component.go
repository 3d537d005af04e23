// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package licenses finds the third-party components of Deucalion, identifies their licenses, checks
// them against the project's policy, and writes the license files that every artifact carries.
package licenses

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// Component is a Go module, an npm package or other third-party work.
type Component struct {
	Name, Version string
	// Source is the URL of the source code of this version.
	Source string
	// Licenses holds sorted SPDX identifiers or expressions, all of which apply.
	Licenses []string
	Files    []File
}

// File is a license text or a notice.
type File struct {
	Name string // Relative to the root of the component, with forward slashes.
	Text string
}

func (c Component) String() string { return strings.TrimSpace(c.Name + " " + c.Version) }

func sortComponents(components []Component) {
	slices.SortFunc(components, func(a, b Component) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Version, b.Version))
	})
}

// output runs a command in dir with additional environment variables, and returns its output.
func output(dir string, env []string, command ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), env...), &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s in %s: %w\n%s", strings.Join(command, " "), dir, err, &stderr)
	}
	return out, nil
}
