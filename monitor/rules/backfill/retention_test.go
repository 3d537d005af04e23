// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/expiry"
)

func TestSkipsExpiredInput(t *testing.T) {
	policy := expiry.Policy{
		{Matchers: []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+:.+")}, Cutoff: expiry.NoCutoff},
		{Matchers: []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "env", "dev")}, Cutoff: 2000 * minute},
		{Cutoff: 500 * minute},
	}
	for expr, want := range map[string]struct {
		start   int64
		partial bool
	}{
		`vector(1)`:                       {100 * minute, false},
		`sum(job:x)`:                      {100 * minute, false},
		`sum(x{env="prod"}) or vector(0)`: {505*minute - 1, false},
		`job:x / sum(x)`:                  {505*minute - 1, true},
		`rate(x{env="prod"}[1d])`:         {560 * minute, true},
	} {
		report := Report{Start: 100 * minute, End: 1000 * minute}
		require.NoError(t, oneRule(t, expr).LimitToInput(&report, policy, 5*time.Minute))
		require.Equal(t, want.start, report.Start, expr)
		warnings := strings.Join(report.Warnings, "\n")
		require.Equal(t, want.start > 100*minute, strings.Contains(warnings, "starts there"), expr)
		require.Equal(t, want.partial, strings.Contains(warnings, "part of the input"), expr)
	}
	err := oneRule(t, `x{env="dev"}`).LimitToInput(&Report{End: 1000 * minute}, policy, time.Minute)
	require.ErrorContains(t, err, `the input of rule "r" has expired`)
}
