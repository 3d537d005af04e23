// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package restart_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

func TestRollingRestartIsQuiet(t *testing.T) {
	for name, whileStopped := range map[string]func(*site, *local.Server){
		"same addresses": func(*site, *local.Server) {},
		"new addresses": func(s *site, n *local.Server) {
			s.readdress(n)
			time.Sleep(12 * time.Second) // Long enough for connections and probes to time out.
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startSite(t)
			s.awaitEvaluations()
			warnings := s.watchLogs()
			for left := slices.Clone(s.Nodes); len(left) > 0; {
				// The leader goes first, which causes the most leader changes.
				i := max(0, slices.Index(left, harness.Leader(t, s.Cluster)))
				s.restart(left[i], whileStopped)
				left = slices.Delete(left, i, i+1)
			}
			s.awaitEvaluations()
			for _, line := range warnings() {
				t.Error(line)
			}
			s.checkNoAlerts()
			s.checkCrashIsLogged()
		})
	}
}

// restart restarts n, and meanwhile watches the cluster through another node.
func (s *site) restart(n *local.Server, whileStopped func(*site, *local.Server)) {
	ctx, cancel := context.WithCancel(s.t.Context())
	done := make(chan struct{})
	defer func() { cancel(); <-done }()
	go func() {
		defer close(done)
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			s.checkPeers(s.Followers(n)[0])
		}
	}()
	require.NoError(s.t, n.Stop())
	whileStopped(s, n)
	harness.Start(s.t, s.Cluster)
	time.Sleep(5 * time.Second) // A condition has to last a while before a node reports it.
}

// advice matches what blames a node or the network. That one voter is missing is a fact.
var advice = regexp.MustCompile(`degraded|check |firewall|MTU|credentials`)

func (s *site) checkPeers(n *local.Server) {
	out, err := exec.Command(os.Getenv("DEUCALION_BIN"), "peers", "--url=http://"+n.Addr).CombinedOutput()
	if err != nil || advice.Match(out) {
		s.t.Errorf("deucalion peers on %s at %s (error: %v):\n%s", n.Name, time.Now().Format(time.TimeOnly), err, out)
	}
}

// awaitEvaluations waits until the nodes have been scraped, and the rules have seen the result.
func (s *site) awaitEvaluations() {
	after := time.Now().Add(12 * time.Second)
	harness.Await(s.t, time.Minute, "a notification", func(context.Context) error {
		return s.alertmanager.CheckReceived("Watchdog", after)
	})
}

func (s *site) checkNoAlerts() {
	c := s.Nodes[0].Client()
	defer c.Close()
	query := func(expr string) string {
		result, err := c.Query(s.t.Context(), expr, time.Now().UnixMilli())
		require.NoError(s.t, err)
		return result.String()
	}
	require.Contains(s.t, query("deucalion_raft_voters"), "deucalion_raft_voters", "the alerts have no input")
	require.NotContains(s.t, query(`max_over_time(ALERTS{alertstate="firing"}[1h])`), "Deucalion")
}

func (s *site) checkCrashIsLogged() {
	warnings := s.watchLogs()
	victim := s.Followers(harness.Leader(s.t, s.Cluster))[0]
	require.NoError(s.t, victim.Kill())
	harness.Await(s.t, 10*time.Second, "a warning about the crash", func(context.Context) error {
		if !strings.Contains(strings.Join(warnings(), "\n"), victim.Name) {
			return errors.New("no warning names " + victim.Name)
		}
		return nil
	})
}
