// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
)

// artifactName matches the files that a release of any version writes.
var artifactName = regexp.MustCompile(`^(sha256sums\.txt|deucalion[-_][0-9].*\.(tar\.gz|tgz|cdx\.json|deb|rpm))$`)

// prepareOutput creates dir, or deletes the artifacts of an earlier run from it. If dir holds anything
// else, it deletes nothing and fails, because every file there gets a checksum and is published.
func prepareOutput(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("create output directory: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("list output directory: %w", err)
	}
	for _, e := range entries {
		if !e.Type().IsRegular() || !artifactName.MatchString(e.Name()) {
			return fmt.Errorf("the output directory %s holds %s, which is not a release artifact; move it, or set DIST to another directory", dir, e.Name())
		}
	}
	for _, e := range entries {
		if err := os.Remove(filepath.Join(dir, e.Name())); err != nil {
			return fmt.Errorf("remove old artifact: %w", err)
		}
	}
	return nil
}
