// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestRetentionPreviewWarnsAboutUnstoredLabels(t *testing.T) {
	i := newInstance(t, nil)
	s := i.FSM.Settings()
	s.MinVersion, s.ReplicaLabels = entry.Level, "prometheus_replica\nreplica"
	_, err := i.Propose(t.Context(), entry.EncodeSettings(s))
	require.NoError(t, err)
	for selector, want := range map[string]string{
		`{prometheus_replica!="a"}`: `HA replica label "prometheus_replica".* matches every series`,
		`{replica="a"}`:             `HA replica label "replica".* matches no series`,
		`{dc="x"}`:                  `external label "dc"`,
		`{job="a"}`:                 "",
	} {
		r := i.do(http.MethodPost, "/api/v1/admin/retention/preview", "rules: [{match: '"+selector+"', retention: 2d}]", "Content-Type", "application/yaml")
		require.Equal(t, http.StatusOK, r.code, r.text)
		warnings, _ := r.json(t)["data"].(map[string]any)["warnings"].([]any)
		if want == "" {
			require.Empty(t, warnings, selector)
			continue
		}
		require.Len(t, warnings, 1, selector)
		require.Regexp(t, want, warnings[0])
	}
}

func TestRetentionStatusNamesTheCauseOfAPause(t *testing.T) {
	noQuorum := false
	i := newInstance(t, func(c *api.Config) {
		c.Retention.Paused, c.Retention.NoQuorum = func() bool { return true }, func() bool { return noQuorum }
	})
	require.Contains(t, i.get("/api/v1/status/retention").text, "the same --storage.retention.policy-file")
	i.FSM.Storage().SetLowDisk(true)
	require.Contains(t, i.get("/api/v1/status/retention").text, "low on disk space")
	noQuorum = true
	text := i.get("/api/v1/status/retention").text
	require.Contains(t, text, "there is no quorum")
	require.NotContains(t, text, "policy-file")
}
