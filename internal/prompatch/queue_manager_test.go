// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/stretchr/testify/require"
)

func TestQueueManager(t *testing.T) {
	endpoint := httptest.NewServer(http.NotFoundHandler())
	defer endpoint.Close()
	s := remote.NewWriteStorage(nil, nil, t.TempDir(), time.Second, nil, false)
	defer s.Close()
	m, err := QueueManager(s)
	require.NoError(t, err)
	require.Nil(t, m)

	cfg, err := config.Load(fmt.Sprintf("remote_write: [{url: %q}]", endpoint.URL), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, s.ApplyConfig(cfg))
	m, err = QueueManager(s)
	require.NoError(t, err)
	require.NotNil(t, m)
}
