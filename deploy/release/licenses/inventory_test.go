// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package licenses

import (
	"strings"
	"testing"
)

func TestDocumentsOfThisTree(t *testing.T) {
	const root = "../../.."
	inventory, err := Collect(root, "linux", "amd64")
	must(t, err)
	documents, err := inventory.Documents(root)
	must(t, err)
	wanted := map[string][]string{
		"NOTICE": {"Thanos", "github.com/prometheus/prometheus v", "https://proxy.golang.org/github.com/hashicorp/raft/@v/"},
		// github.com/klauspost/compress has the nested file.
		"THIRD_PARTY_LICENSES": {"\nstd go1.", ": zstd/internal/xxhash/LICENSE.txt", "Mozilla Public License"},
	}
	if len(inventory.Libraries) > 0 {
		wanted["THIRD_PARTY_LICENSES"] = append(wanted["THIRD_PARTY_LICENSES"], "\nuplot ", "\n@codemirror/view ", "\nvite ")
	}
	for _, document := range documents {
		for _, want := range wanted[document.Name] {
			if !strings.Contains(document.Text, want) {
				t.Errorf("%s lacks %q", document.Name, want)
			}
		}
	}
}

func TestUIWithoutLicensesIsRejected(t *testing.T) {
	_, err := bundledLibraries(repository(t, map[string]string{"ui/embedded/dist/index.html": ""}))
	wantError(t, err, "rebuild the web UI")
	_, err = bundledLibraries(repository(t, map[string]string{"ui/embedded/dist/licenses.json": `[{"name": "a"}]`}))
	wantError(t, err, "no license file")
}
