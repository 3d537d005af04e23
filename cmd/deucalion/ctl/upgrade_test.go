// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPeersCommandShowsVersionsAndHeldLevel(t *testing.T) {
	_, out, _ := runWithResponse(t, 200, `{"status":"success","data":{"level":20,"nodes":[
		{"id":"n1","version":"0.9.0"},{"id":"n2","version":"0.8.0"},{"id":"n3","version":"0.9.0"}]}}`, "peers")
	require.Contains(t, out, "\nversion 0.8.0 on n2; version 0.9.0 on n1, n3; log format level 20\n")
	require.NotContains(t, out, "held")

	_, out, _ = runWithResponse(t, 200, `{"status":"success","data":{"level":20,"held_upgrade":{"level":21,"until":"2027-01-09T10:00:00Z","release":"0.8.0"},
		"nodes":[{"id":"n1","version":"0.9.0"}]}}`, "peers")
	require.Contains(t, out, "\nversion 0.9.0 on all nodes; log format level 20\n"+
		"the level is held, so the cluster can go back to 0.8.0 until 2027-01-09T10:00:00Z; deucalion confirm-upgrade raises it to 21 now\n")
}

func TestConfirmUpgradeCommand(t *testing.T) {
	for _, test := range []struct {
		status, code   int
		response, want string
	}{
		{200, 0, `{"data":{"level":21,"raised":true}}`, "upgrade confirmed: the log format level is now 21"},
		{200, 0, `{"data":{"level":21}}`, "nothing to confirm: the log format level is already 21"},
		{409, 1, `{"error":"refused: node n2 is unreachable"}`, "node n2 is unreachable"},
		{404, 1, "404 page not found", "not older than this command"},
	} {
		request, out, code := runWithResponse(t, test.status, test.response, "confirm-upgrade")
		require.Equal(t, "POST /p/api/v1/admin/cluster/confirm_upgrade ", request)
		require.Contains(t, out, test.want)
		require.Equal(t, test.code, code, out)
	}
}
