// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package damage_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

func TestMain(m *testing.M) { harness.Main(m) }

var errNotYet = errors.New("not yet")

// load starts writers that send to all nodes.
func load(t *testing.T, c *local.Cluster, l *ledger.Ledger) *ledger.Writers {
	w := l.StartWriters(ledger.Load{
		Targets: harness.Clients(t, c.Nodes), Writers: 3, Series: 10, Samples: 5,
		Interval: 20 * time.Millisecond, Seed: 1, Extras: true,
	})
	t.Cleanup(w.Stop)
	return w
}

func read(ctx context.Context, n *local.Server, level string) (client.Data, error) {
	cl := n.Client().At(level)
	defer cl.Close()
	return cl.ReadAll(ctx)
}

// checkDuringRecovery reads from n repeatedly until it is ready. The data may be incomplete during
// that time, but never wrong.
func checkDuringRecovery(t *testing.T, n *local.Server, l *ledger.Ledger) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
	defer cancel()
	ready := make(chan error, 1)
	go func() { ready <- n.WaitReady(ctx) }()
	for {
		if data, err := read(ctx, n, client.Local); err == nil {
			for _, finding := range l.Check(data, 1<<20) {
				require.True(t, strings.HasPrefix(finding, "acknowledged sample lost"), "%s: %s", n.Name, finding)
			}
		}
		select {
		case err := <-ready:
			// A node that has exited repairs itself on the next start.
			if !errors.Is(err, local.ErrExited) {
				require.NoError(t, err)
			}
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// supervise restarts n whenever it exits, as systemd would, and returns once all of its data is
// readable. A node that finds a corrupt block at run time exits and repairs itself on the next
// start.
func supervise(t *testing.T, n *local.Server) {
	t.Helper()
	harness.Await(t, 90*time.Second, "readable data of "+n.Name, func(ctx context.Context) error {
		if !n.Running() {
			t.Logf("restarting %s", n.Name)
			if err := n.Start(); err != nil {
				return err
			}
		}
		if err := n.WaitReady(ctx); err != nil {
			// Do not wrap err, because ErrExited would abort the wait.
			return fmt.Errorf("%w: %v", errNotYet, err)
		}
		_, err := read(ctx, n, client.Local)
		return err
	})
}

// sum returns the sum over all series of one of n's metrics.
func sum(ctx context.Context, n *local.Server, name string) (float64, error) {
	cl := n.Client()
	defer cl.Close()
	m, err := cl.Metrics(ctx)
	return m.Sum(name), err
}

func awaitMetric(t *testing.T, n *local.Server, name string, want float64) {
	t.Helper()
	harness.Await(t, 60*time.Second, fmt.Sprintf("%s of %s to be %v", name, n.Name, want), func(ctx context.Context) error {
		v, err := sum(ctx, n, name)
		if err == nil && v != want {
			err = fmt.Errorf("%w: %v", errNotYet, v)
		}
		return err
	})
}

// logSize returns the current size of n's log file.
func logSize(t *testing.T, n *local.Server) int {
	t.Helper()
	b, err := os.ReadFile(n.Log)
	require.NoError(t, err)
	return len(b)
}

// awaitLine waits until n's log has a line after the offset mark that contains all of texts.
func awaitLine(t *testing.T, n *local.Server, mark int, texts ...string) {
	t.Helper()
	harness.Await(t, 60*time.Second, fmt.Sprintf("a line with %q in the log of %s", texts, n.Name), func(context.Context) error {
		b, err := os.ReadFile(n.Log)
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(b[mark:])) {
			if !slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(line, s) }) {
				return nil
			}
		}
		return errNotYet
	})
}
