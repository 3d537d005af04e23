// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	cyclonedx "github.com/CycloneDX/cyclonedx-go"

	"github.com/deucaliondb/deucalion/deploy/release/licenses"
)

var exampleInventory = licenses.Inventory{
	Modules: []licenses.Component{{
		Name: "example.com/raft", Version: "v1.0.0", Source: "https://example.com/raft.zip", Licenses: []string{"MPL-2.0"},
		Files: []licenses.File{{Name: "LICENSE", Text: "terms of raft"}, {Name: "NOTICE.txt", Text: "notice of raft"}},
	}},
	Libraries: []licenses.Component{{
		Name: "@example/plot", Version: "2.0.0", Licenses: []string{"MIT"},
		Files: []licenses.File{{Name: "LICENSE", Text: "terms of plot"}},
	}},
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	check(t, err)
	return string(data)
}

func checkLicenseFiles(t *testing.T, dir string) {
	t.Helper()
	checkContains(t, read(t, dir, "LICENSE"), "Apache License")
	checkContains(t, read(t, dir, "NOTICE"), "Prometheus", "Thanos", "notice of raft", "https://example.com/raft.zip")
	checkContains(t, read(t, dir, "THIRD_PARTY_LICENSES"), "terms of raft", "terms of plot")
}

func TestTarballsCarryLicenses(t *testing.T) {
	out := build(t, "1.2.3", "archive", "image")
	for _, suffix := range []string{".linux-amd64.tar.gz", ".image-context-amd64.tar.gz", ".tgz"} {
		mustRun(t, out, "tar", "-xf", "deucalion-1.2.3"+suffix)
	}
	checkLicenseFiles(t, filepath.Join(out, "deucalion-1.2.3.linux-amd64"))
	image := filepath.Join(out, "bin/image/root/licenses")
	checkLicenseFiles(t, image)
	checkContains(t, read(t, image, "NOTICE"), "\nca-certificates")
	checkContains(t, read(t, image, "THIRD_PARTY_LICENSES"), "Mozilla Public License Version 2.0")
	checkContains(t, read(t, out, "deucalion/LICENSE"), "Apache License")
	checkContains(t, read(t, out, "deucalion/NOTICE"), "The Deucalion Authors")
}

// The packaged binary is empty, so like one for another platform, it cannot print the manual page.
func TestDebianPackageContents(t *testing.T) {
	if _, err := exec.LookPath("dpkg-deb"); err != nil {
		t.Skip("dpkg is not installed")
	}
	out := build(t, "1.2.3", "deb")
	mustRun(t, out, "dpkg-deb", "--extract", "deucalion_1.2.3_amd64.deb", ".")
	share := filepath.Join(out, "usr/share")
	checkLicenseFiles(t, filepath.Join(share, "doc/deucalion"))
	checkContains(t, read(t, share, "doc/deucalion/copyright"), "Apache License", "notice of raft", "terms of plot")
	checkContains(t, mustRun(t, share, "zcat", "man/man1/deucalion.1.gz"), "output of --help-man")
	checkContains(t, read(t, share, "bash-completion/completions/deucalion"), "output of completion bash")
	checkContains(t, read(t, share, "zsh/vendor-completions/_deucalion"), "output of completion zsh")
}

func TestRPMPackageContents(t *testing.T) {
	rpm := read(t, build(t, "1.2.3", "rpm"), "deucalion-1.2.3-1.x86_64.rpm")
	// The payload follows the headers. It is a gzipped cpio archive, in which names are plain text.
	start := strings.Index(rpm, "\x1f\x8b\x08")
	payload, err := gzip.NewReader(strings.NewReader(rpm[max(start, 0):]))
	check(t, err)
	archive, err := io.ReadAll(payload)
	check(t, err)
	checkContains(t, string(archive), "/licenses/deucalion/LICENSE", "/licenses/deucalion/NOTICE", "notice of raft",
		"terms of plot", "/man1/deucalion.1.gz", "/zsh/site-functions/_deucalion", "output of completion bash",
		"/etc/default/deucalion\x00", "/system/deucalion-backup.timer\x00")
}

func TestArtifactsAreReproducible(t *testing.T) {
	kinds := []string{"archive", "image", "deb", "rpm"}
	mustRun(t, ".", "diff", "-r", build(t, "1.2.3", kinds...), build(t, "1.2.3", kinds...))
}

func TestSBOMNamesLicenses(t *testing.T) {
	newBOM := func(module string) *cyclonedx.BOM {
		return &cyclonedx.BOM{
			Metadata:     &cyclonedx.Metadata{Component: &cyclonedx.Component{BOMRef: "main"}},
			Components:   &[]cyclonedx.Component{{Name: module}},
			Dependencies: &[]cyclonedx.Dependency{{Ref: "main", Dependencies: &[]string{module}}},
		}
	}
	bom := newBOM("example.com/raft")
	check(t, addInventory(bom, exampleInventory))
	var text bytes.Buffer
	check(t, json.NewEncoder(&text).Encode(bom))
	checkContains(t, text.String(), `"id":"Apache-2.0"`, `"id":"MPL-2.0"`, `"id":"MIT"`,
		`"dependsOn":["example.com/raft","pkg:npm/%40example/plot@2.0.0"]`)
	if addInventory(newBOM("example.com/other"), exampleInventory) == nil {
		t.Error("a linked module without a license was accepted")
	}
}
