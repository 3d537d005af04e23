// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestReleaseDeletesOnlyItsArtifacts(t *testing.T) {
	r := release{version: "1.2.4", out: build(t, "1.2.3-rc.0", "archive", "image", "deb", "rpm")}
	check(t, os.WriteFile(filepath.Join(r.out, "deucalion-1.2.3-rc.0.linux-amd64.cdx.json"), nil, 0o644))
	check(t, r.checksums())
	count := func() int {
		entries, err := os.ReadDir(r.out)
		check(t, err)
		return len(entries)
	}
	notes := filepath.Join(r.out, "notes.txt")
	check(t, os.WriteFile(notes, nil, 0o644))
	before := count()
	err := r.run(nil, nil)
	if err == nil || count() != before {
		t.Fatalf("%d of %d files are left, and the error is %v", count(), before, err)
	}
	checkContains(t, err.Error(), "notes.txt", "DIST")

	check(t, os.Remove(notes))
	check(t, r.run(nil, nil))
	if count() != 1 {
		t.Errorf("got %d files, want only the checksums", count())
	}
}
