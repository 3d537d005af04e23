// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"os"
	"path"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCopiesOfShippedFiles(t *testing.T) {
	for _, name := range []string{"compose/haproxy.cfg", "compose/nginx.conf", "prometheus/alerts.yml", "prometheus/deucalion-alerts.yml"} {
		want, err := os.ReadFile("../../../deploy/" + name)
		require.NoError(t, err)
		got, err := shippedFiles.ReadFile("shipped/" + path.Base(name))
		require.NoError(t, err)
		require.Equal(t, string(want), string(got), `run "go generate ./cmd/deucalion/provision"`)
	}
}
