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
