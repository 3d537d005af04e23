// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

func TestReceiversWarning(t *testing.T) {
	member := func(id, receivers string) (s peers.Status) {
		s.ID, s.Role = id, "follower"
		if receivers != "" {
			s.Told = map[string]json.RawMessage{"receivers": []byte(receivers)}
		}
		return s
	}
	both, starting := member("a", `["otlp","v1"]`), member("c", "")
	require.Empty(t, api.ReceiversWarning([]peers.Status{both, member("b", `["otlp","v1"]`), starting}))
	require.Contains(t, api.ReceiversWarning([]peers.Status{both, member("b", `["v1"]`), starting}), "(a: otlp and v1, b: v1)")
	require.Contains(t, api.ReceiversWarning([]peers.Status{both, member("b", `[]`)}), "b: none")

	refusing := member("b", `[]`)
	refusing.Told["degraded"] = []byte(`[{"reason":"missing_feature"}]`)
	require.Empty(t, api.ReceiversWarning([]peers.Status{both, refusing}))
}
