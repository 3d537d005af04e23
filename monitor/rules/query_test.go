// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"testing"
	"testing/synctest"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

func TestPanicInTheStorageFailsOnlyItsRule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, "  - {record: first, expr: broken}\n  - {record: second, expr: vector(1)}\n")
		s.ruler.opts.Source = &storage.MockQueryable{MockQuerier: &storage.MockQuerier{
			SelectMockFunction: func(bool, *storage.SelectHints, ...*labels.Matcher) storage.SeriesSet { panic("bad index") },
		}}
		s.evaluate("g", 0)
		require.EqualError(t, s.group("g").Rules()[0].LastError(), "unexpected error: bad index")
		require.Len(t, s.live("second", 0), 1)
	})
}
