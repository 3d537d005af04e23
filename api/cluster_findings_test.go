// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

// statusWith returns the status of three healthy nodes, as a client decodes it. Each change is a list
// of JSON fields that override those of the status, of the leader n1 and of the follower n3.
func statusWith(t *testing.T, change, n1, n3 string) *ClusterStatus {
	t.Helper()
	object := func(fields, overrides string) string {
		if overrides != "" {
			fields += "," + overrides
		}
		return "{" + fields + "}"
	}
	node := func(id, role, overrides string) string {
		return object(fmt.Sprintf(`"id":%q,"role":%q,"voter":true,"alive":true,"hears":"n1"`, id, role), overrides)
	}
	nodes := node("n1", peers.RoleLeader, n1) + "," + node("n2", peers.RoleFollower, "") + "," + node("n3", peers.RoleFollower, n3)
	var s ClusterStatus
	require.NoError(t, json.Unmarshal([]byte(object(`"leader":"n1","nodes":[`+nodes+"]", change)), &s))
	return &s
}

func TestDiagnose(t *testing.T) {
	const (
		down       = `"role":"unreachable","alive":false`
		island     = `"island":{"since":"2027-01-01T00:00:00Z"}`
		quarantine = `"held_back":[{"kind":"read","name":"a; b","nodes":["n1","n2"],"until":"2027-01-01T01:00:00+01:00"}]`
		setting    = `"settings_differences":[{"setting":"retention","value":"1d","in_effect":"2d"}]`
		twoVoters  = `warning \[\] the cluster has only two voters and needs both.* \| add a third node`
		oneMissing = `warning \[\] 2 of 3 voters are available \(unavailable: n\d\): one more failure stops all writes`
	)
	// Each element of want matches "severity [node] text | remedy".
	for name, tc := range map[string]struct {
		status, n1, n3, notice string
		want                   []string
	}{
		"healthy":          {},
		"starting":         {status: `"startup_warning":"node n1: not ready; n2 is silent"`, want: []string{`critical \[n1\] node n1: not ready; n2 is silent \| $`}},
		"voter down":       {n3: down + `,"err":"no response"`, want: []string{oneMissing + ` \| .*remove-peer --id=n3`}},
		"non-voter down":   {n3: down + `,"voter":false`, want: []string{twoVoters, `warning \[n3\] node n3, which is not a voter, is unreachable`}},
		"no quorum":        {status: `"leader":""`, n1: down, n3: down, want: []string{`critical \[\] 1 of 3 voters .* no quorum.* \| start the other`}},
		"election":         {status: `"leader":""`, n3: `"hears":""`, want: []string{`critical \[\] there is no leader.* \| an election`}},
		"two voters":       {n3: `"voter":false`, want: []string{twoVoters}},
		"removed":          {status: `"leader":"","removed":"this node was removed; stop it"`, n1: `"err":"removed"`, want: []string{`critical \[n1\] this node was removed \| stop it`}},
		"not bootstrapped": {status: `"leader":"","nodes":[]`, want: []string{`critical \[\] there is no leader.*--cluster.peer`}},

		"cut off from the leader": {n3: `"hears":""`, want: []string{`warning \[n3\] node n3 is running, but does not follow the leader n1.* \(transient\)$`}},
		"cut off from this node":  {n3: `"role":"unreachable"`, want: []string{oneMissing + ` \| $`, `warning \[n3\] node n3 seems to be running`}},
		"restarting":              {n3: `"role":"unreachable","restarting":true`, want: []string{oneMissing}},
		"restarted":               {n3: `"hears":"","restarting":true`},
		"dead leader":             {n1: down, n3: `"hears":""`, want: []string{oneMissing}},

		"islands": {n1: island, n3: island, notice: "Own; notice.", want: []string{
			`critical \[n1\] Own; notice. \| $`, `critical \[n3\] node n3 is in island mode`,
		}},
		"island with other rules": {
			status: `"configuration":{"nodes":[{"id":"n3","state":"differs","differences":[{"section":"rule_files"}]}]}`,
			n3:     island + `,"degraded":[{"reason":"rules_differ","detail":"reload it"}]`,
			want:   []string{`critical \[n3\] node n3 is in island mode`},
		},
		"island has ended": {n3: `"island":{"store":true}`},
		"failed":           {n3: `"err":"bad entry"`, want: []string{`critical \[n3\] node n3 has stopped applying the Raft log: bad entry \| if a quorum`, oneMissing}},
		"corrupt":          {n3: `"damaged":"block 1"`, want: []string{`critical \[n3\] node n3 has corrupt data: block 1`}},
		"low disk":         {n3: `"disk":"low"`, want: []string{`warning \[n3\] free disk space on node n3 is low \| free up`}},
		"full disk": {n3: `"disk":"critical","degraded":[{"reason":"disk_space","detail":"full"}]`, want: []string{
			`critical \[n3\] node n3 is degraded \(disk_space\): full \| free up`,
		}},
		"clock at the limit": {n3: `"clock_offset_seconds":10`},
		"late clock":         {n3: `"clock_offset_seconds":-11`, want: []string{`critical \[n3\] .* 11s behind the other nodes \| .*NTP`}},
		"degraded clock": {n3: `"clock_offset_seconds":90,"degraded":[{"reason":"clock","detail":"90s"}]`, want: []string{
			`critical \[n3\] node n3 is degraded \(clock\): 90s \| .*NTP`,
		}},
		"degraded": {n3: `"degraded":[{"reason":"slow_fsync","detail":"1s"},{"reason":"other_cluster","detail":"c2"}]`, want: []string{
			`critical \[n3\] node n3 is degraded \(other_cluster\): c2`, `warning \[n3\] node n3 is degraded \(slow_fsync\): 1s`,
		}},
		"undecodable": {n3: `"degraded":1`, want: []string{`warning \[n3\] node n3: .* \| check that the nodes run compatible versions`}},

		"catching up":      {n3: `"catch_up":{},"lag":9000`, want: []string{`info \[n3\] node n3 is catching up from a snapshot \| no action`}},
		"failed catch-up":  {n3: `"catch_up":{"err":"full"}`, want: []string{`info \[n3\] .* \| the last attempt failed: full`}},
		"recovering":       {n3: `"recovering":"wiped","hears":""`, want: []string{oneMissing, `warning \[n3\] node n3 cannot vote yet: wiped`}},
		"lag at the limit": {n3: `"lag":5000`},
		"slow":             {n3: `"lag":5001`, want: []string{`warning \[n3\] node n3 is 5001 log entries behind`}},

		"bucket": {n1: `"history":{"err":"denied","missing":[{}],"awaiting_adoption":1}`, n3: `"history":{"missing":[{}],"awaiting_adoption":1}`, want: []string{
			`critical \[\] blocks are missing from object storage`,
			`warning \[\] an object storage task is failing on node n1: denied`,
			`warning \[\] deletes or retention cannot be applied to 1 unadopted block in`,
		}},
		"mismatch": {n1: `"digest":{"result":"mismatch"}`, n3: `"digest":{"result":"mismatch","differing":true}`, want: []string{
			`critical \[\] the consistency check failed: the data on n3 differs`,
		}},
		"equal digests": {n3: `"digest":{"result":"equal"}`},
		"quarantine": {n1: quarantine, n3: quarantine, want: []string{
			`critical \[\] a read is quarantined because it was running when n1 and n2 crashed: a; b \| .* at 2027-01-01T00:00:00Z`,
		}},
		"retention": {status: `"retention_warning":"hides samples; revert it"`, want: []string{`critical \[\] hides samples \| revert it`}},

		"few series":      {status: `"series":{"used":79,"limit":100}`},
		"no series limit": {status: `"series":{"used":79}`},
		"many series": {status: `"series":{"used":80,"limit":100,"limited_by":"n2","top":[{"metric":"m","label":"id"}]}`, want: []string{
			`warning \[\] 80 series are in use, and the limit is 100 \| .* give n2 more memory; .* series is m, .* values is id`,
		}},
		"series limit":  {status: `"series":{"used":100,"limit":100}`, want: []string{`critical \[\] .* so new series are rejected`}},
		"low on memory": {status: `"series":{"short":"n2"}`, want: []string{`critical \[\] node n2 is low on memory`}},

		"rollout": {
			status: `"configuration":{"nodes":[{"id":"n1","state":"pending"},{"id":"n2","state":"reload_failed","detail":"failed"},` +
				`{"id":"n3","state":"differs","detail":"differs in rule_files","differences":[{"section":"rule_files"}]}]}`,
			want: []string{`warning \[n2\] node n2 failed`, `warning \[n3\] node n3 differs in rule_files`},
		},
		"degraded by its files": {
			status: `"configuration":{"nodes":[{"id":"n3","state":"differs","differences":[{"section":"scrape_configs"}]}]}`,
			n3:     `"degraded":[{"reason":"scrape_config_differs","detail":"job a"}]`,
			want:   []string{`warning \[n3\] node n3 is degraded \(scrape_config_differs\): job a`},
		},
		"setting": {
			status: `"configuration":{"nodes":[{"id":"n3","state":"differs","differences":[{"section":"retention"}]}]}`, n3: setting,
			want: []string{`warning \[\] retention is 1d on node n3, but the cluster-wide value is 2d`},
		},
		"files":     {status: `"files_warnings":["a restart is pending"]`, want: []string{`warning \[\] a restart is pending`}},
		"roles":     {n3: `"roles_hash":"x"`, want: []string{`warning \[\] the nodes enforce different roles`}},
		"receivers": {n1: `"receivers":[]`, n3: `"receivers":["otlp"]`, want: []string{`warning \[\] the nodes accept different protocols`}},
		"versions":  {n3: `"version":"0.8.0"`, want: []string{`info \[\] the nodes run different versions`}},
	} {
		t.Run(name, func(t *testing.T) {
			findings := diagnose(statusWith(t, tc.status, tc.n1, tc.n3), "n1", tc.notice)
			require.NotNil(t, findings, "clients expect a list, not null")
			require.Len(t, findings, len(tc.want))
			for i, f := range findings {
				line := fmt.Sprintf("%s [%s] %s | %s", f.Severity, f.Node, f.Text, f.Remedy)
				if f.Transient {
					line += " (transient)"
				}
				require.Regexp(t, "^"+tc.want[i], line)
			}
		})
	}
}

func TestWarningsKeepTheirTextAndLeaveOutInformation(t *testing.T) {
	s := statusWith(t, `"files_warnings":["a; b; c","d"]`, "", `"version":"0.8.0"`)
	require.Equal(t, s.FilesWarnings, health.Warnings(diagnose(s, "", "")))
}

func TestStartingNodeReportsTheLostQuorumOnce(t *testing.T) {
	const down = `"role":"unreachable","alive":false`
	s := statusWith(t, `"leader":""`, down, down)
	s.StartupWarning = "node n2: " + peers.QuorumOf(s.Nodes).Warning() + "; peer n1 cannot be reached"
	require.Equal(t, []string{s.StartupWarning}, health.Warnings(diagnose(s, "", "")))
}
