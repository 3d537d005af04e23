// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package alerts_test

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// TestShutdownDrainsNotifications stops the leader while a slow Alertmanager keeps two resolved
// notifications queued. The leader must send them before it exits, because the next leader no
// longer knows these alerts.
func TestShutdownDrainsNotifications(t *testing.T) {
	t.Parallel()
	var slow atomic.Bool
	release := make(chan struct{})
	unblock := sync.OnceFunc(func() { close(release) })
	defer unblock()
	in := newInbox(t, func(d *json.Decoder) (out []notification, err error) {
		err = d.Decode(&out)
		if slow.Load() {
			<-release
		}
		return out, err
	})
	const rules = "groups:\n- name: g\n  interval: 1s\n  rules: [{alert: First, expr: gate == 1}, {alert: Second, expr: gate == 1}]\n"
	c := harness.New(t, configure(t, rules, in.address),
		"--alertmanager.notification-batch-size=1", "--rules.alert.resend-delay=10m")
	cl := c.Nodes[0].Client()
	defer cl.Close()
	gate := func(v float64) {
		t.Helper()
		harness.Await(t, time.Minute, "a write", func(ctx context.Context) error {
			return cl.Write(ctx, []prompb.TimeSeries{{
				Labels:  client.Labels("__name__", "gate"),
				Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: v}},
			}})
		})
	}
	received := func(status func(notification) bool) func(context.Context) error {
		return func(context.Context) error {
			got := map[string]bool{}
			for _, n := range in.list() {
				got[n.Labels["alertname"]] = got[n.Labels["alertname"]] || status(n)
			}
			if !got["First"] || !got["Second"] {
				return fmt.Errorf("received only %v", got)
			}
			return nil
		}
	}
	gate(1)
	harness.Await(t, time.Minute, "both alerts", received(func(n notification) bool { return n.EndsAt.After(n.at) }))
	slow.Store(true)
	gate(0)
	old := harness.Leader(t, c)
	leading := old.Client()
	defer leading.Close()
	harness.Await(t, time.Minute, "a resolved notification to be queued", func(ctx context.Context) error {
		m, err := leading.Metrics(ctx)
		if err == nil && m.Sum("prometheus_notifications_queue_length") < 1 {
			err = fmt.Errorf("nothing is queued")
		}
		return err
	})
	// By then, a leader that does not drain its queue would have transferred leadership.
	time.AfterFunc(500*time.Millisecond, unblock)
	require.NoError(t, old.Stop())
	harness.Await(t, 10*time.Second, "both resolved notifications", received(func(n notification) bool { return !n.EndsAt.After(n.at) }))
	require.NotEqual(t, old.Name, harness.Leader(t, c).Name)
}
