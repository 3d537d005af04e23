// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Progress waits until n more writes have been acknowledged.
func Progress(t *testing.T, l *ledger.Ledger, n int) {
	t.Helper()
	want := l.Acks() + n
	Await(t, time.Minute, fmt.Sprintf("%d more acknowledged writes", n), func(context.Context) error {
		if acks := l.Acks(); acks < want {
			return fmt.Errorf("%d of %d", acks, want)
		}
		return nil
	})
}

// Check compares the data of every node with the ledger and with the other nodes. No writes may be
// in flight.
func Check(t *testing.T, c *local.Cluster, l *ledger.Ledger) {
	t.Helper()
	require.Empty(t, l.Faults(), "write failures other than 503 or a broken connection")
	for _, n := range c.Nodes {
		for _, level := range []string{client.Linearizable, client.Local} {
			cl := n.Client().At(level)
			data, err := cl.ReadAll(t.Context())
			cl.Close()
			require.NoError(t, err, "%s data of %s", level, n.Name)
			require.Empty(t, l.Check(data, 10), "%s data of %s", level, n.Name)
		}
	}
	require.Empty(t, l.CheckExtras(Same(t, c)))
}

// CheckSamples is like Check for nodes that also have other writers. It compares only the samples
// of the ledger's series. It retries a failed read, but not one that returns wrong data.
func CheckSamples(t *testing.T, l *ledger.Ledger, nodes []*client.Client) {
	t.Helper()
	require.Positive(t, l.Acks())
	require.Empty(t, l.Faults(), "writes failed with a status that senders do not retry")
	for _, n := range nodes {
		var data client.Data
		Await(t, readyTimeout, "a remote read from "+n.URL, func(ctx context.Context) (err error) {
			data, err = n.At(client.Linearizable).Read(ctx, 0, time.Now().Add(time.Minute).UnixMilli(), l.Matcher())
			return err
		})
		require.Empty(t, l.Check(data, 10), "data of %s", n.URL)
	}
}
