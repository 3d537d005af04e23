// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package docs_test

import (
	"go/version"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestBuildsFollowGoPatches checks that the workflows and the Dockerfile name the minor version of
// go.mod without a patch. A patch would miss security fixes, and no version would follow the next
// minor version, on whose runtime the simulation has not been tried.
func TestBuildsFollowGoPatches(t *testing.T) {
	minor := captures(`(?m)^go (\d+\.\d+)`, read(t, "go.mod"))
	require.Len(t, minor, 1)
	assert.Equal(t, minor, captures(`ARG GO_VERSION=(\S+)`, read(t, "deploy/docker/Dockerfile")))
	for _, page := range append(pages(t), "README.md", "CONTRIBUTING.md") {
		for _, named := range captures(`newest patch of \[?Go(?:\]\S+)? (\d+\.\d+)`, read(t, page)) {
			assert.Equal(t, minor[0], named, page)
		}
	}

	for _, name := range []string{"ci.yml", "nightly.yml", "release.yml"} {
		workflow := read(t, ".github/workflows/"+name)
		images := captures(`\bgolang:(\S+)`, workflow)
		assert.NotEmpty(t, images, name)
		for _, tag := range images {
			assert.Equal(t, minor[0]+"-trixie", tag, name)
		}
		newestPatch := `{go-version: "` + minor[0] + `", check-latest: true}`
		assert.Equal(t, strings.Count(workflow, "actions/setup-go@"), strings.Count(workflow, newestPatch),
			"%s: setup-go needs %s", name, newestPatch)
	}
}

// TestToolchainIsANewerPatch checks the version that an older Go downloads. Without the toolchain
// line, that is the oldest patch that can build the code.
func TestToolchainIsANewerPatch(t *testing.T) {
	oldest := "go" + captures(`(?m)^go (\S+)`, read(t, "go.mod"))[0]
	toolchain := captures(`(?m)^toolchain (\S+)`, read(t, "go.mod"))
	require.Len(t, toolchain, 1, "go.mod needs a toolchain line with a newer patch than its go line")
	assert.Equal(t, version.Lang(oldest), version.Lang(toolchain[0]))
	assert.Positive(t, version.Compare(toolchain[0], oldest))
}
