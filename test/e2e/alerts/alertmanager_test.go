// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package alerts_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	killEvery = 20 * time.Second
	// resend is a short resend delay, so that Alertmanager considers an alert resolved after 20 s
	// without an update.
	resend = "5s"
	// activeFor is how long the condition of an alert that resolves stays true.
	activeFor = 16 * time.Second
)

// alert describes when the condition of a test alert is true.
type alert struct {
	name       string
	begin, end time.Time // end is zero if the alert never resolves.
}

// planAlerts spreads alerts over the duration of the test, so that some start and some resolve
// while there is no leader.
func planAlerts(start time.Time, length time.Duration) (out []alert) {
	for at := 5 * time.Second; at < length; at += 3 * time.Second {
		a := alert{name: fmt.Sprintf("A%03d", len(out)), begin: start.Add(at)}
		if len(out)%2 == 0 && at+activeFor < length {
			a.end = a.begin.Add(activeFor)
		}
		out = append(out, a)
	}
	return out
}

// ruleFile returns a rule file with one alerting rule per alert. The rules depend on a recording
// rule.
func ruleFile(alerts []alert) string {
	var b strings.Builder
	b.WriteString("groups:\n- name: g\n  rules:\n  - record: now\n    expr: time()\n")
	for i, a := range alerts {
		end := ""
		if !a.end.IsZero() {
			end = fmt.Sprintf(" < %d", a.end.Unix())
		}
		hold := []string{"0s", "4s", "8s"}[i%3]
		fmt.Fprintf(&b, "  - alert: %s\n    expr: now >= %d%s\n    for: %s\n    labels: {n: '%d'}\n", a.name, a.begin.Unix(), end, hold, i)
	}
	return b.String()
}

// startAlertmanager starts Debian's Alertmanager with a webhook receiver that posts to the returned
// inbox.
func startAlertmanager(t *testing.T) (*local.Server, *inbox) {
	t.Helper()
	in := newInbox(t, func(d *json.Decoder) ([]notification, error) {
		var hook struct {
			Alerts []notification `json:"alerts"`
		}
		err := d.Decode(&hook)
		return hook.Alerts, err
	})
	return harness.Alertmanager(t, "http://"+in.address), in
}

// TestEachAlertOnce kills the leader every 20 s while alerts fire and resolve. Each of two
// independent Alertmanagers must send exactly one firing notification per alert, and one resolved
// notification if the alert resolves. DEUCALION_DURATION sets the duration (60s by default).
func TestEachAlertOnce(t *testing.T) {
	t.Parallel()
	am1, in1 := startAlertmanager(t)
	am2, in2 := startAlertmanager(t)
	length := harness.Duration(t, 60*time.Second)
	flag := configure(t, "groups: []", am1.Addr, am2.Addr)
	c := harness.New(t, flag, "--rules.alert.resend-delay="+resend)
	start := time.Now().Add(5 * time.Second) // Leave time for the nodes to reload.
	alerts := planAlerts(start, length)
	setRules(t, flag, ruleFile(alerts))
	reload(t, c)

	kills := 0
	for next := start.Add(killEvery / 2); time.Now().Before(start.Add(length)); next = next.Add(killEvery) {
		if !sleepUntil(t, next, start.Add(length)) {
			break
		}
		leader := harness.Leader(t, c)
		require.NoError(t, leader.Kill())
		kills++
		t.Logf("%s killed", leader.Name)
		harness.Leader(t, c)
		harness.Start(t, c)
	}
	require.NotZero(t, kills)
	harness.Await(t, 90*time.Second, "all notifications", func(context.Context) error {
		return errors.Join(missing(in1, alerts), missing(in2, alerts))
	})
	checkRules(t, c, alerts)
	// Wait for duplicates. They would be caused by the next evaluation, or by an Alertmanager that
	// resolves an alert for lack of updates.
	if !sleepUntil(t, time.Now().Add(25*time.Second), time.Time{}) {
		return
	}
	for _, in := range []*inbox{in1, in2} {
		requireOnce(t, in, alerts)
	}
	t.Logf("%d alerts, %d kills", len(alerts), kills)
}

// requireOnce checks that the inbox has exactly one firing notification per alert, and one resolved
// notification per resolved alert.
func requireOnce(t *testing.T, in *inbox, alerts []alert) {
	t.Helper()
	firing, resolved := count(in)
	for _, a := range alerts {
		require.Equal(t, 1, firing[a.name], "firing notifications for %+v: %+v", a, notificationsFor(in, a.name))
		want := 0
		if !a.end.IsZero() {
			want = 1
		}
		require.Equal(t, want, resolved[a.name], "resolved notifications for %+v: %+v", a, notificationsFor(in, a.name))
	}
}

// checkRules checks that every node reports exactly the unresolved alerts as firing.
func checkRules(t *testing.T, c *local.Cluster, alerts []alert) {
	t.Helper()
	want := map[string]bool{}
	for _, a := range alerts {
		if a.end.IsZero() {
			want[a.name] = true
		}
	}
	for _, n := range c.Nodes {
		cl := n.Client()
		var data struct {
			Alerts []struct {
				Labels map[string]string `json:"labels"`
				State  string            `json:"state"`
			} `json:"alerts"`
		}
		require.NoError(t, cl.Data(t.Context(), "/api/v1/alerts", nil, &data), n.Name)
		cl.Close()
		got := map[string]bool{}
		for _, a := range data.Alerts {
			require.Equal(t, "firing", a.State, "%s: %v", n.Name, a.Labels)
			got[a.Labels["alertname"]] = true
		}
		require.Equal(t, want, got, n.Name)
	}
}

// sleepUntil sleeps until at. It returns false if at is after a non-zero limit, or if the test
// finishes first.
func sleepUntil(t *testing.T, at, limit time.Time) bool {
	t.Helper()
	if !limit.IsZero() && at.After(limit) {
		return false
	}
	select {
	case <-t.Context().Done():
		return false
	case <-time.After(time.Until(at)):
		return true
	}
}

func count(in *inbox) (firing, resolved map[string]int) {
	firing, resolved = map[string]int{}, map[string]int{}
	for _, n := range in.list() {
		if n.Status == "resolved" {
			resolved[n.Labels["alertname"]]++
		} else {
			firing[n.Labels["alertname"]]++
		}
	}
	return firing, resolved
}

func notificationsFor(in *inbox, name string) (out []notification) {
	for _, n := range in.list() {
		if n.Labels["alertname"] == name {
			out = append(out, n)
		}
	}
	return out
}

var errMissing = errors.New("not notified yet")

func missing(in *inbox, alerts []alert) error {
	firing, resolved := count(in)
	for _, a := range alerts {
		if firing[a.name] == 0 || !a.end.IsZero() && resolved[a.name] == 0 {
			return fmt.Errorf("%w: %+v", errMissing, a)
		}
	}
	return nil
}
