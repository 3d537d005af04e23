// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Number returns the unsigned integer in the named environment variable, or fallback if it is
// unset.
func Number(t testing.TB, name string, fallback uint64) uint64 {
	t.Helper()
	s := os.Getenv(name)
	if s == "" {
		return fallback
	}
	n, err := strconv.ParseUint(s, 10, 64)
	require.NoError(t, err, name)
	return n
}

// Duration returns how long a test keeps up its load or faults: DEUCALION_DURATION, or fallback if
// that is unset.
func Duration(t testing.TB, fallback time.Duration) time.Duration {
	t.Helper()
	s := os.Getenv("DEUCALION_DURATION")
	if s == "" {
		return fallback
	}
	d, err := time.ParseDuration(s)
	require.NoError(t, err, "DEUCALION_DURATION")
	return d
}

// Clients returns one client per node. The clients are closed when the test finishes.
func Clients(t testing.TB, nodes []*local.Server) []*client.Client {
	out := make([]*client.Client, 0, len(nodes))
	for _, n := range nodes {
		c := n.Client()
		t.Cleanup(c.Close)
		out = append(out, c)
	}
	return out
}

// ReadAll returns all samples of a node, using a linearizable read.
func ReadAll(t testing.TB, n *local.Server) client.Data {
	t.Helper()
	cl := n.Client().At(client.Linearizable)
	defer cl.Close()
	var data client.Data
	var err error
	// A new cluster is ready before it has listed its bucket or migrated a Prometheus data directory,
	// and rejects remote reads until then.
	Await(t, readyTimeout, "the first listing of the bucket, and the migration", func(context.Context) error {
		data, err = cl.ReadAll(t.Context())
		text := fmt.Sprint(err)
		if strings.Contains(text, "has not been listed yet") || strings.Contains(text, "has not finished migrating") {
			return err
		}
		return nil
	})
	require.NoError(t, err, "data of %s", n.Name)
	return data
}
