// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"errors"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/rules/rulegroups"
)

// An embedder's implementations may have only the released methods.
func TestFallbacksForReleasedInterfaces(t *testing.T) {
	i := newInstance(t, func(c *api.Config) {
		c.Cluster, c.Ruler = struct{ api.Cluster }{c.Cluster}, struct{ api.Ruler }{c.Ruler}
		c.Admin.Imports, c.Admin.Bucket = struct{ api.Importer }{c.Admin.Imports}, struct{ api.BucketAdmin }{}
		c.RuleGroups.Evaluated = func() []rulegroups.Status { return make([]rulegroups.Status, 1) }
	})
	i.Set(state{ReadyErr: cluster.ErrNoLeader})
	require.Equal(t, 503, i.get("/api/v1/labels").code, "the node has never been ready")

	hidden := errors.New("only a full cluster reports this")
	i.Set(state{RecoveringErr: hidden, LeaderlessErr: hidden, Held: &cluster.HeldUpgrade{}})
	require.Equal(t, 200, i.get("/-/ready").code)
	i.write(t, "m", 1)
	require.NotContains(t, i.get("/api/v1/cluster").json(t)["data"], "held_upgrade")
	require.Contains(t, i.get("/api/v1/alertmanagers").text, "am:9093")
	require.Len(t, i.get("/api/v1/rule_sources").json(t)["data"].(map[string]any)["stored"], 1)

	post := func(path, form string) response { return i.form(http.MethodPost, "/api/v1/admin/"+path, form) }
	removal := post("cluster/remove_peer", "id=n2&force=true")
	requireResponse(t, removal, 200, "json", `"index":7`)
	require.NotContains(t, removal.text, "rule_files", "the removal is not forced")
	requireResponse(t, post("cluster/confirm_upgrade", ""), 501, "json", "cannot confirm upgrades")
	requireResponse(t, post("bucket/inherit", "source=a&deletes=[]"), 400, "json", "cannot inherit deletes")
	requireResponse(t, post("rules/backfill", "start=1h&rules=groups:"), 400, "json", "cannot backfill rules")

	i.Set(state{ReadyErr: cluster.ErrNoLeader, NoQuorum: true})
	require.Equal(t, 200, i.get("/api/v1/labels").code, "the node has been ready")
	require.NotContains(t, i.get("/-/ready").text, "serves local reads")
	i.Set(state{ReadyErr: cluster.ErrStopped})
	require.Equal(t, 503, i.get("/api/v1/labels").code)
}
