// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

type fakeCluster struct {
	leader  atomic.Pointer[string]
	changed chan struct{}
}

func (c *fakeCluster) MembersChanged() <-chan struct{} { return c.changed }

func (c *fakeCluster) Leader() (string, bool) {
	id := *c.leader.Load()
	return id, id != ""
}

func TestOnDeposed(t *testing.T) {
	for next, want := range map[string]bool{"n1": false, "n2": true, "": true} {
		synctest.Test(t, func(t *testing.T) {
			c := &fakeCluster{changed: make(chan struct{})}
			c.leader.Store(new("n1"))
			var deposed atomic.Bool
			stop := cluster.OnDeposed(c, "n1", func() { deposed.Store(true) })
			defer stop()
			c.changed <- struct{}{}
			synctest.Wait()
			require.False(t, deposed.Load(), "only an attribute has changed")

			c.leader.Store(&next)
			c.changed <- struct{}{}
			synctest.Wait()
			require.Equal(t, want, deposed.Load(), "next leader %q", next)
		})
	}
}
