// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFeatures(t *testing.T) {
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, nil))
	f, err := ParseFeatures([]string{"promql-experimental-functions,exemplar-storage,no-such", "auto-reload-config"}, logger)
	require.NoError(t, err)
	require.True(t, f.has("promql-experimental-functions"))
	require.Equal(t, 1, strings.Count(log.String(), `Unknown option for --enable-feature" option=no-such`))
	require.Contains(t, log.String(), "option=exemplar-storage reason=")

	c, err := load(t, "", Config{Features: f})
	require.NoError(t, err)
	require.NotEmpty(t, c.Sum, "auto-reload-config enables the checksum for automatic reloads")

	_, err = Features{}.parser().ParseExpr(`sort_by_label(a, "b")`)
	require.Error(t, err)
	_, err = f.parser().ParseExpr(`sort_by_label(a, "b")`)
	require.NoError(t, err)

	_, err = ParseFeatures([]string{"otlp-deltatocumulative,otlp-native-delta-ingestion"}, logger)
	require.Error(t, err)
}
