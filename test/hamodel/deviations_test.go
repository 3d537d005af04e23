// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// limit is the title of an item under "Limits" in limitsFile.
type limit string

const limitsFile = "../../fsm/dedup/doc.go"

const (
	newSeries      limit = "New series"
	partialScrapes limit = "Partial scrapes"
	shortIntervals limit = "Short intervals"
	longIntervals  limit = "Long intervals"
	ruleResults    limit = "Rule results"
	regainedTarget limit = "Regained targets"
	endOfSeries    limit = "End of a series"
)

// rejection is the name of the deviation that run.wrongRejection finds.
const rejection = "rejection"

// knownDeviations lists the seeds for which TestHAQueries fails, with the name of each failure and
// the limit that explains it. The seeds 6001 to 6500 have no others. To see the samples behind a
// failure, run TestHAQueries with DEUCALION_SEED.
var knownDeviations = map[uint64]map[string]limit{
	// A replica restarts while the healthy one lags, and takes over. The late results of the healthy
	// one are rejected, because there is no out-of-order window.
	6024: {rejection: shortIntervals},
	6384: {rejection: shortIntervals, "recorded counter": shortIntervals, "recorded sum": shortIntervals},
	// The same, but the restarted replica stores a firing alert as pending, or as both.
	6064: {"alert states": shortIntervals},
	6080: {"live firing": shortIntervals},
	6110: {"alert states": shortIntervals},
	6233: {"alert states": shortIntervals, "live alert states": shortIntervals},
	// The same, but the alert has neither state. Also, the restart follows the first scrape of a
	// target, so the downtime is taken for the interval and not for a gap.
	6425: {"alert states": shortIntervals, "gauge": newSeries},

	// A target appears while the queues recover from an outage. The standby's earlier first scrape
	// is added to some series of a histogram only.
	6040: {"quantile": partialScrapes, "mean": partialScrapes},
	6081: {"quantile": partialScrapes},

	// A recorded counter is reset, and the lagging elected replica crashes soon after. The results
	// that the standbys sent before the reset was stored are degraded, and do not fill the gap.
	6336: {"recorded counter": ruleResults},

	// A query is shown a standby's first sample after stale markers, which is below the stored one.
	6449: {"live increase": regainedTarget, "live resets": regainedTarget, "live native rate": regainedTarget},

	// A takeover stores two samples 34 s apart, so a range has two where the reference has one.
	6469: {"live increase": longIntervals},

	// During an outage, the stored sample leaves the lookback 24 s before the standby's copy would.
	6060: {"live up": endOfSeries, "live gauge": endOfSeries},
	// An alert fires for one evaluation on only one replica, which crashes before it ends the series.
	6172: {"firing": endOfSeries},
}

// TestHAKnownDeviations fails if a known deviation disappears or changes, or if its limit is not
// documented.
func TestHAKnownDeviations(t *testing.T) {
	comment, err := os.ReadFile(limitsFile)
	require.NoError(t, err)
	_, limits, _ := strings.Cut(string(comment), "\n// # Limits\n")
	limits, _, _ = strings.Cut(limits, "\n// # ")

	for seed, want := range knownDeviations {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			for _, title := range want {
				require.Contains(t, limits, "\n//   - "+string(title)+": ", "%s lacks the limit", limitsFile)
			}
			r := newRun(t, drawScenario(seed), entry.Level)
			var got []string
			for _, f := range r.compareQueries() {
				got = append(got, f.name())
			}
			stored := r.leader.stored()
			if _, found := r.wrongRejection(stored); found {
				got = append(got, rejection)
			}
			require.ElementsMatch(t, slices.Collect(maps.Keys(want)), got, "%s", r.scenario)

			// No limit excuses a difference between the nodes, or between the log and storage.
			r.requireLogMatchesStorage(stored)
			r.leader.requireSameDigest()
		})
	}
}
