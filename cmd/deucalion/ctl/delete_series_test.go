// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestDeleteSeriesStopsWithoutPreview(t *testing.T) {
	request, out, code := runWithResponse(t, http.StatusNotFound, "404 page not found", "delete-series", "--match=a", "--yes")
	require.Equal(t, cli.ExitFailed, code)
	require.Contains(t, request, "delete_series/preview")
	require.Regexp(t, "nothing was deleted.*older than this command", out)
}

func TestSignalEndsConfirmation(t *testing.T) {
	in, silent := io.Pipe()
	defer silent.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.False(t, confirmed(ctx, bufio.NewReader(in), io.Discard, "yes"))
}
