// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
)

func TestNodeIDFile(t *testing.T) {
	dir := t.TempDir()
	id, err := NodeID(dir, "", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	_, err = NodeID(dir, "node1", slog.New(slog.DiscardHandler))
	require.ErrorContains(t, err, "set --node.id="+id)
	name := filepath.Join(dir, nodeIDFile)
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	b[0] ^= 1
	require.NoError(t, os.WriteFile(name, b, 0o644))
	_, err = NodeID(dir, "", slog.New(slog.DiscardHandler))
	require.ErrorIs(t, err, durable.ErrCorrupt)
	require.ErrorContains(t, err, name)
	require.ErrorContains(t, err, "--node.id")
	got, err := NodeID(dir, id, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.Equal(t, id, got)
	got, err = NodeID(dir, "", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.Equal(t, id, got)
}

// A generated ID contains the host name, because users see the ID in series labels.
func TestNewIDNamesTheHost(t *testing.T) {
	host, err := os.Hostname()
	require.NoError(t, err)
	host, _, _ = strings.Cut(host, ".")
	a, b := newNodeID(), newNodeID()
	require.Regexp(t, "^"+regexp.QuoteMeta(host)+"-[0-9a-f]{6}$", a)
	require.NotEqual(t, a, b, "IDs must differ even for the same host name")
}
