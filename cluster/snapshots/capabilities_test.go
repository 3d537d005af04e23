// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshots

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// smallDisk is a Node with only the released methods, and 100 free bytes.
type smallDisk struct{ Node }

func (smallDisk) Fits(dir string, bytes int64) error {
	if bytes > 100 {
		return fmt.Errorf("%s is full", dir)
	}
	return nil
}

func TestNodeWithoutDiskBudget(t *testing.T) {
	c, o := &Fetcher{node: resolveNode(smallDisk{}, "snapshots")}, &offer{}
	space, err := c.reserveFor(o, 100)
	require.NoError(t, err)
	space.Release()
	_, err = c.reserveFor(o, 101)
	require.EqualError(t, err, "snapshots is full")
	require.False(t, c.shrinks(o))
	require.ErrorIs(t, c.node.RequestSnapshot(t.Context(), "n2", 1), errors.ErrUnsupported)
}
