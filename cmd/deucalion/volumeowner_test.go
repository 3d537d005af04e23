// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io/fs"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFirstProjectOwnsTheVolumes(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, claim(dir, "first", "compose"))

	err := claim(dir, "second", "compose")
	require.ErrorContains(t, err, `the volumes compose_* belong to the Compose project "first", not to "second"`)
	require.ErrorContains(t, err, "DEUCALION_VOLUME_PREFIX")
	require.ErrorContains(t, err, `"docker compose -p first down" and "docker volume rm compose_owner"`)

	require.NoError(t, claim(dir, "first", "compose"))
}

func TestConcurrentClaimsAdmitAllNodesOfOneProject(t *testing.T) {
	dir := t.TempDir()
	projects := []string{"a", "b", "a", "b", "a", "b"}
	errs := make([]error, len(projects))
	var wg sync.WaitGroup
	for i, project := range projects {
		wg.Go(func() { errs[i] = claim(dir, project, "compose") })
	}
	wg.Wait()
	var admitted []string
	for i, err := range errs {
		if err == nil {
			admitted = append(admitted, projects[i])
		}
	}
	require.Contains(t, [][]string{{"a", "a", "a"}, {"b", "b", "b"}}, admitted)
}

func TestClaimFailsWithoutTheVolume(t *testing.T) {
	err := claim(filepath.Join(t.TempDir(), "missing"), "first", "compose")
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.ErrorContains(t, err, "compose_owner")
}
