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

// The library's v0.316.0 is of Prometheus 3.16.0. Who raises it reads the changes of cmd/prometheus/main.go, for which this package stands.
func TestPrometheusVersion(t *testing.T) {
	module, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Version}}", "github.com/prometheus/prometheus").Output()
	require.NoError(t, err)
	var minor, patch int
	_, err = fmt.Sscanf(string(module), "v0.%d.%d", &minor, &patch)
	require.NoError(t, err)
	require.Equal(t, fmt.Sprintf("%d.%d.%d", minor/100, minor%100, patch), prometheusVersion)
}

// mainSum is of Prometheus's cmd/prometheus/main.go, for which this package stands: it sets the options of the library's packages.
const mainSum = "ddd9143ea4f3a68f7cd37b495adcdf13c553e0aac82e4935ad602dc3d48765f5"

// A raised library has another main.go. Whoever raises it compares the two, takes over what is new or names it in docs/reference/differences.md, and
// writes down the new sum. "make sidebyside" compares flags, features and metrics.
func TestMainOfPrometheus(t *testing.T) {
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/prometheus/prometheus").Output()
	require.NoError(t, err)
	text, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "cmd", "prometheus", "main.go"))
	require.NoError(t, err)
	require.Equal(t, mainSum, fmt.Sprintf("%x", sha256.Sum256(text)))
}
