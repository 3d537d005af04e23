// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

const (
	// membersRelease is a site recorded at log format level 15, with one set of scraping nodes in its
	// snapshot and a later one in its Raft log.
	membersRelease = "testdata/v0.4-level15/members"
	// membersVersion is the version of the later set. The node was added, removed in a restart, and
	// added again.
	membersVersion = 3
)

// TestScrapeMembers continues from a set that was stored at log format level 15. A leader that could
// not find or decode the set would replace it with version 1.
func TestScrapeMembers(t *testing.T) {
	t.Parallel()
	s := openSite(t, membersRelease)
	s.restart("")
	s.awaitScrapeMember(membersVersion)
}

// awaitScrapeMember waits until the node is the only member of a set of at least minVersion.
func (s *site) awaitScrapeMember(minVersion int) {
	s.t.Helper()
	harness.Await(s.t, deadline, "the set of scraping nodes", func(ctx context.Context) error {
		var status struct {
			Nodes [1]struct {
				Set struct {
					Version int
					Nodes   []string
				} `json:"scrape_members"`
			}
		}
		err := s.node.Client().Data(ctx, "/api/v1/cluster", nil, &status)
		set := status.Nodes[0].Set
		if err == nil && (set.Version < minVersion || !slices.Equal(set.Nodes, []string{s.node.Name})) {
			err = fmt.Errorf("%w: %+v", errNotYet, set)
		}
		return err
	})
}
