// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shutdown

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// describePods turns one word per pod into the responses of Kubernetes and of the nodes.
func describePods(text string, killAt time.Time) (pods []corev1.Pod, members []peers.Status) {
	for i, state := range strings.Fields(text) {
		p := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: strconv.Itoa(i)}}
		m := peers.Status{ID: p.Name, Voter: true, Report: peers.Report{Hears: "1", CommitIndex: 1000, LastIndex: 1000}}
		switch state {
		case "deleted":
			p.DeletionTimestamp = &metav1.Time{Time: killAt}
		case "down", "gone":
			m.Role, m.Report = peers.RoleUnreachable, peers.Report{Err: "connection refused"}
		case "joining":
			m.Voter = false
		case "stopping":
			m.Process.Stopping = true
		case "restarting":
			m.Told = map[string]json.RawMessage{"restart": []byte(`{"announced":true}`)}
		case "behind":
			m.LastIndex = 1
		case "wiped":
			m.Recovering = "lost its Raft state"
		case "full":
			m.Disk = disk.Critical.String()
		}
		members = append(members, m)
		if state != "gone" {
			pods = append(pods, p)
		}
	}
	return pods, members
}

// TestTermination checks how long a pod delays its shutdown, and whether it leaves the cluster.
func TestTermination(t *testing.T) {
	const (
		grace   = 10 * time.Minute
		longest = grace - shutdownReserve
		change  = time.Minute
	)
	for name, c := range map[string]struct {
		self        int
		first, then string // The pods before and after change. "no API" makes the list fail.
		want        time.Duration
		leaves      bool
		replicas    int // If 0, the StatefulSet cannot be read.
	}{
		"update":                       {self: 2, first: "up up deleted"},
		"update, pod returns":          {self: 2, first: "down up deleted", then: "up up deleted", want: change},
		"update, pod stays down":       {self: 2, first: "down up deleted", want: longest},
		"update, pod cannot vote":      {self: 2, first: "wiped up deleted", then: "behind up deleted", want: longest},
		"update, pod cannot store":     {self: 2, first: "stopping up deleted", then: "full up deleted", want: longest},
		"update, node restarts":        {self: 2, first: "restarting up deleted", then: "up up deleted", want: change},
		"update of five, pod down":     {self: 4, first: "down up up up deleted"},
		"update of two":                {self: 0, first: "deleted up"},
		"scale up, update, pod down":   {self: 2, first: "down up deleted joining joining", then: "down up deleted up up", want: change},
		"scale down, surplus pod":      {self: 3, first: "up up deleted deleted deleted"},
		"scale down, updated pod":      {self: 2, first: "up up deleted deleted deleted", then: "up up deleted", want: change},
		"scale down, between removals": {self: 2, first: "up up deleted gone", then: "up up deleted", want: change},
		"scale down, pod down":         {self: 3, first: "down up up deleted deleted", then: "down up up deleted", want: change, leaves: true},
		"scale down to one":            {self: 1, first: "up deleted gone", then: "up deleted", want: change, leaves: true},
		"scale down from two":          {self: 1, first: "up deleted", want: serviceRemovalTime, leaves: true},
		"all pods deleted":             {self: 0, first: "deleted deleted deleted"},
		"all pods replaced":            {self: 0, first: "deleted deleted deleted", replicas: 3},
		"update to one, surplus pod":   {self: 1, first: "deleted deleted gone", then: "deleted deleted", replicas: 1, want: change, leaves: true},
		"update to one, last pod":      {self: 0, first: "deleted deleted", then: "deleted", replicas: 1, want: change},
		"container restart":            {self: 2, first: "down up up"},
		"quorum already lost":          {self: 2, first: "down down deleted", want: terminationPatience},
		"API down":                     {self: 2, first: "no API", want: terminationPatience},
		"API fails during the wait":    {self: 2, first: "down up deleted", then: "no API", want: longest},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start, left := time.Now(), false
				state := func() ([]corev1.Pod, []peers.Status, error) {
					text := c.first
					if c.then != "" && time.Since(start) >= change {
						text = c.then
					}
					if text == "no API" {
						_, members := describePods("down up up", start)
						return nil, members, errors.New("connection refused")
					}
					pods, members := describePods(text, start.Add(grace))
					return pods, members, nil
				}
				self := strconv.Itoa(c.self)
				term := Termination{Pod: self, ID: self, Logger: slog.New(slog.DiscardHandler)}
				term.Pods = func(context.Context) ([]corev1.Pod, error) {
					pods, _, err := state()
					return pods, err
				}
				term.Members = func(context.Context) []peers.Status {
					_, members, _ := state()
					return members
				}
				term.Replicas = func(context.Context) (int, error) {
					if c.replicas == 0 {
						return 0, errors.New("forbidden")
					}
					return c.replicas, nil
				}
				term.Remove = func(_ context.Context, id string) (*protocol.Removal, error) {
					require.Equal(t, self, id)
					left = true
					return &protocol.Removal{}, nil
				}
				term.Wait()
				require.Equal(t, c.want, time.Since(start))
				require.Equal(t, c.leaves, left)
			})
		})
	}
}

// A call that hangs at the end of the wait does not take the time that the shutdown needs.
func TestTerminationLeavesTimeForShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		killed := time.Now().Add(10 * time.Minute)
		pods, members := describePods("down up deleted", killed)
		term := Termination{Pod: "2", ID: "2", Logger: slog.New(slog.DiscardHandler)}
		term.Members = func(context.Context) []peers.Status { return members }
		term.Replicas = func(context.Context) (int, error) { return 3, nil }
		term.Pods = func(ctx context.Context) ([]corev1.Pod, error) {
			if time.Until(killed) > shutdownReserve+terminationInterval {
				return pods, nil
			}
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			<-ctx.Done()
			return nil, ctx.Err()
		}
		term.Wait()
		require.Greater(t, time.Until(killed), Timeout)
	})
}

// Every supervisor in deploy/ waits for the slowest shutdown before it kills the node.
func TestGracePeriodsCoverShutdown(t *testing.T) {
	const podGrace = `terminationGracePeriodSeconds: (\d+)`
	durations := func(file, pattern string) (found []time.Duration) {
		text, err := os.ReadFile("../../deploy/" + file)
		require.NoError(t, err)
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
			value := strings.TrimSuffix(m[1], "in") // systemd writes "2min".
			if _, err := strconv.Atoi(value); err == nil {
				value += "s"
			}
			d, err := time.ParseDuration(value)
			require.NoError(t, err, file)
			found = append(found, d)
		}
		require.NotEmpty(t, found, "%s has no match for %s", file, pattern)
		return found
	}
	for _, c := range []struct{ file, pattern string }{
		{"systemd/deucalion.service", `TimeoutStopSec=(\w+)`},
		{"compose/compose.yaml", `stop_grace_period: (\w+)`},
		{"kubernetes/statefulset.yaml", podGrace},
		{"helm/templates/statefulset.yaml", podGrace},
		{"helm/values.yaml", podGrace},
	} {
		for _, grace := range durations(c.file, c.pattern) {
			require.GreaterOrEqual(t, grace, shutdownReserve, c.file)
		}
	}
}
