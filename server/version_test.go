// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// prometheusVersion must match the version of the Prometheus module. Module version v0.316.0
// corresponds to Prometheus 3.16.0.
func TestPrometheusVersion(t *testing.T) {
	module, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Version}}", "github.com/prometheus/prometheus").Output()
	require.NoError(t, err)
	var minor, patch int
	_, err = fmt.Sscanf(string(module), "v0.%d.%d", &minor, &patch)
	require.NoError(t, err)
	require.Equal(t, fmt.Sprintf("%d.%d.%d", minor/100, minor%100, patch), prometheusVersion)
}

// upstreamMainSHA256 is the checksum of Prometheus's cmd/prometheus/main.go. That file sets the
// options of the Prometheus libraries, and this package and cmd/deucalion replace it.
const upstreamMainSHA256 = "ddd9143ea4f3a68f7cd37b495adcdf13c553e0aac82e4935ad602dc3d48765f5"

// This test fails when an upgrade of Prometheus changes its main.go. Review the diff, port each
// change or list it in docs/reference/differences.md, and update the checksum. "make sidebyside"
// compares flags, features and metrics.
func TestUpstreamMainIsUnchanged(t *testing.T) {
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/prometheus/prometheus").Output()
	require.NoError(t, err)
	text, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "cmd", "prometheus", "main.go"))
	require.NoError(t, err)
	require.Equal(t, upstreamMainSHA256, fmt.Sprintf("%x", sha256.Sum256(text)))
}

func TestNodeVersion(t *testing.T) {
	require.Equal(t, "1.2.3", nodeVersion("1.2.3", "0123456789abcdef"))
	require.Equal(t, "1.2.3-dev+01234567", nodeVersion("1.2.3-dev", "0123456789abcdef"))
	require.Equal(t, "1.2.3-dev+abc", nodeVersion("1.2.3-dev", "abc"))
	require.Equal(t, "1.2.3-dev", nodeVersion("1.2.3-dev", "unknown"))
}
