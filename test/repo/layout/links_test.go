// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package layout_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	heading  = regexp.MustCompile(`(?m)^#+ (.*)$`)
	link     = regexp.MustCompile(`\]\(([^)#]*)(#[^)]*)?\)`)
	goCode   = regexp.MustCompile("(?s)```go\n.*?```") // A call of a generic function looks like a link.
	unlinked = regexp.MustCompile(`[^\w\- ]`)
)

// anchors are those of the headings of a page, as GitHub makes them.
func anchors(t *testing.T, page string) (out []string) {
	text, err := os.ReadFile(page)
	require.NoError(t, err)
	for _, m := range heading.FindAllStringSubmatch(string(text), -1) {
		out = append(out, "#"+strings.ReplaceAll(unlinked.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-"))
	}
	return out
}

// No link from one page to another leads nowhere.
func TestLinks(t *testing.T) {
	pages, err := filepath.Glob("../../../*.md")
	require.NoError(t, err)
	for _, folder := range []string{"../../../docs", "../../../deploy"} {
		require.NoError(t, filepath.WalkDir(folder, func(path string, _ fs.DirEntry, err error) error {
			if strings.HasSuffix(path, ".md") {
				pages = append(pages, path)
			}
			return err
		}))
	}
	for _, page := range pages {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, m := range link.FindAllStringSubmatch(goCode.ReplaceAllString(string(text), ""), -1) {
			to := filepath.Join(filepath.Dir(page), m[1])
			switch {
			case strings.HasPrefix(m[1], "http"):
				continue
			case m[1] == "":
				to = page
			}
			_, err := os.Stat(to)
			if assert.NoError(t, err, "%s: %s", page, m[0]) && m[2] != "" {
				assert.Contains(t, anchors(t, to), m[2], "%s: %s", page, m[0])
			}
		}
	}
}
