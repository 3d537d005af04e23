// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// heirRetention is the flag of the recorded node. It would expire most of the samples.
const heirRetention = "1d"

// TestRecordedInheritance starts the survivor of a forced recovery. It must keep the retention that
// it has inherited from the lost nodes.
func TestRecordedInheritance(t *testing.T) {
	forEachRecording(t, "inheritance", func(t *testing.T, release string) {
		s := openSite(t, release)
		s.retention = heirRetention
		s.restart("")
		s.write(4*day, 4*day+1, "orders")
		awaitInheritedFrom(t, s.node, "n2", "n3")
		require.Empty(t, client.Diff(s.Data, readAll(t, s.node), 10))
	})
}

// awaitInheritedFrom waits until n reports that it inherits the retention time from the given nodes.
func awaitInheritedFrom(t *testing.T, n *local.Server, holders ...string) {
	t.Helper()
	cl := harness.Clients(t, []*local.Server{n})[0]
	harness.Await(t, deadline, "the inherited retention", func(ctx context.Context) error {
		var status struct {
			Nodes []struct {
				ID          string
				Differences []struct {
					Setting       string
					InheritedFrom []string `json:"inherited_from"`
				} `json:"settings_differences"`
			}
		}
		if err := cl.Data(ctx, "/api/v1/cluster", nil, &status); err != nil {
			return err
		}
		for _, node := range status.Nodes {
			for _, d := range node.Differences {
				if node.ID == n.Name && d.Setting == "storage.tsdb.retention.time" && slices.Equal(d.InheritedFrom, holders) {
					return nil
				}
			}
		}
		return fmt.Errorf("%w: %+v", errNotYet, status.Nodes)
	})
}
