// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
)

// withExemplars gives a stored backup one exemplar for each of the samples.
func (s source) withExemplars(b *Backup, of samples) {
	for name, times := range of {
		x := Exemplars{SeriesLabels: model.LabelSet{"__name__": model.LabelValue(name)}}
		for _, at := range times {
			x.Exemplars = append(x.Exemplars, v1.Exemplar{Timestamp: model.Time(at * minute)})
		}
		b.Exemplars = append(b.Exemplars, x)
	}
	require.NoError(s.t, NewRepository(s.bucket, "", quiet).writeManifest(s.t.Context(), b))
}

// recordExemplars collects the exemplars that c receives, and passes other requests to its intercept.
func (c *fakeCluster) recordExemplars() samples {
	got, next := samples{}, c.intercept
	c.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasSuffix(r.URL.Path, restoreMetadataPath) {
			return next != nil && next(w, r)
		}
		body, _ := io.ReadAll(r.Body)
		raw, _ := snappy.Decode(nil, body)
		var request prompb.WriteRequest
		assert.NoError(c.t, request.Unmarshal(raw))
		for _, s := range request.Timeseries {
			for _, e := range s.Exemplars {
				got[s.Labels[0].Value] = append(got[s.Labels[0].Value], e.Timestamp/minute)
			}
		}
		return true
	}
	return got
}

// laterDeleteCase is a backup at log index 100. It has samples of "rewritten", which were written after
// that series was deleted, and of "erased", which is deleted after the backup.
type laterDeleteCase struct {
	source
	made           *Backup
	target         *fakeCluster
	earlier, later bucket.Mask
}

func (c *laterDeleteCase) inherited(m bucket.Mask, cluster string) bucket.Mask {
	m.Record = fmt.Sprintf("deucalion/%016x-%s.json", bucket.ScopeOf(labels.FromMap(c.Labels)), cluster)
	return m
}

func (c *laterDeleteCase) becomeSource() {
	c.target.ClusterID, c.target.Index = "a", 200
	c.target.LastDelete, c.target.AllDeletesKnown = &c.later.Index, true
}

var laterDeleteWitnesses = map[string]func(c *laterDeleteCase){
	"owner record beside the backup": func(c *laterDeleteCase) { c.record("a", 1, 300, c.earlier, c.later) },
	"owner record in the bucket file": func(c *laterDeleteCase) {
		config := fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", c.t.TempDir())
		require.NoError(c.t, os.WriteFile(c.LongTerm.ConfigFile, config, 0o600))
		longTerm, err := bucket.Open(config)
		require.NoError(c.t, err)
		source{c.fakeCluster, longTerm}.record("a", 1, 300, c.earlier, c.later)
	},
	"newer backup": func(c *laterDeleteCase) {
		c.Index, c.LongTerm.Deletes = 200, []bucket.Mask{c.earlier, c.later}
		c.backUp(c.bucket)
	},
	"target that is still listing the old bucket": func(c *laterDeleteCase) {
		c.target.Retention = &client.Retention{Cutoff: math.MinInt64, Bucket: true}
		c.target.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
			if strings.HasSuffix(r.URL.Path, "/inherit") {
				c.target.LongTerm = &client.LongTerm{Inherited: []bucket.Mask{c.inherited(c.earlier, "a"), c.inherited(c.later, "a")}}
			}
			return false
		}
	},
	"target that has inherited from a successor": func(c *laterDeleteCase) {
		c.earlier.Index, c.later.Index, c.later.Time = 3, 4, c.made.Time.UnixMilli()+1
		c.target.LongTerm = &client.LongTerm{Inherited: []bucket.Mask{c.inherited(c.earlier, "b"), c.inherited(c.later, "b")}}
	},
	"source cluster": func(c *laterDeleteCase) {
		c.becomeSource()
		c.target.Deletes = []bucket.Mask{c.earlier, c.later}
	},
	"source cluster after a cleanup, with a bucket": func(c *laterDeleteCase) {
		c.becomeSource()
		c.target.AllDeletesKnown, c.target.LongTerm = false, &client.LongTerm{Deletes: []bucket.Mask{c.earlier, c.later}}
	},
	"source cluster after a rollback": func(c *laterDeleteCase) {
		c.later.Index = 96
		c.becomeSource()
		c.target.Terms = snapshot.Terms{{Index: 1, Term: 1}, {Index: 95, Term: 2}}
		c.target.Deletes = []bucket.Mask{c.earlier, c.later}
	},
	"target after an earlier restore": func(c *laterDeleteCase) {
		c.later.Index = 4
		c.target.Deletes = []bucket.Mask{c.later}
	},
}

func newLaterDeleteCase(t *testing.T, content samples) *laterDeleteCase {
	c := &laterDeleteCase{source: newSource(t, content), target: newCluster(t, "new", "eu"), earlier: deleted("rewritten", 90), later: deleted("erased", 120)}
	c.later.Maxt = 2 * minute
	c.LongTerm = &client.LongTerm{Deletes: []bucket.Mask{c.earlier}, ConfigFile: filepath.Join(t.TempDir(), "bucket.yml")}
	c.made = c.backUp(c.bucket)
	c.withExemplars(c.made, content)
	return c
}

func TestRestoreUndoesNoLaterDelete(t *testing.T) {
	all, left := samples{"erased": {1, 2, 3}, "rewritten": {4}}, samples{"erased": {3}, "rewritten": {4}}
	for witness, prepare := range laterDeleteWitnesses {
		for _, ignore := range []bool{false, true} {
			t.Run(fmt.Sprint(witness, ", ignored: ", ignore), func(t *testing.T) {
				c := newLaterDeleteCase(t, all)
				prepare(c)
				want, wantDeleted := left, 2
				if ignore {
					want, wantDeleted = all, 0
				}
				exemplars := c.target.recordExemplars()
				finished := func(r Result) { require.EqualValues(t, wantDeleted, r.Deleted) }
				c.requireRestoredInto(c.target, want, Restore{Name: c.made.Name(), IgnoreLaterDeletes: ignore, Finished: finished})
				require.Equal(t, want, exemplars)
			})
		}
	}
}

func TestRestoreRefusesIfLaterDeletesAreUnknown(t *testing.T) {
	all := samples{"erased": {1}}
	for name, prepare := range map[string]func(c *laterDeleteCase){
		"cleanup": func(c *laterDeleteCase) {
			c.becomeSource()
			c.target.AllDeletesKnown = false
		},
		"erased mask": func(c *laterDeleteCase) {
			c.becomeSource()
			c.target.AllDeletesKnown, c.target.LongTerm = false, &client.LongTerm{}
			c.made.Time = c.made.Time.AddDate(0, -1, 0)
			c.withExemplars(c.made, nil)
		},
		"unlisted bucket": func(c *laterDeleteCase) {
			c.target.Retention = &client.Retention{Cutoff: math.MinInt64, Bucket: true}
			c.target.intercept = func(w http.ResponseWriter, r *http.Request) bool {
				isWaiting := r.FormValue("deletes") == "null"
				if isWaiting {
					http.Error(w, "the leader has not listed the bucket yet", http.StatusBadRequest)
				}
				return isWaiting
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newLaterDeleteCase(t, all)
			prepare(c)
			require.ErrorContains(t, c.target.restore(c.bucket, Restore{AcceptGaps: true}), "--ignore-later-deletes")
			require.Zero(t, c.target.imports)
			c.requireRestoredInto(c.target, all, Restore{IgnoreLaterDeletes: true})
		})
	}
}

// Without a bucket, a newer backup proves a delete, but does not say what was deleted.
func TestRestoreRefusesIfNewerBackupFollowsDelete(t *testing.T) {
	all := samples{"erased": {1}}
	for lastDelete, isLater := range map[uint64]bool{90: false, 120: true} {
		s := newSource(t, all)
		older := s.backUp(s.bucket)
		s.Index = 200
		s.LastDelete = &lastDelete
		s.backUp(s.bucket)
		target := newCluster(t, "new", "eu")
		if isLater {
			require.ErrorContains(t, target.restore(s.bucket, Restore{Name: older.Name()}), "--ignore-later-deletes")
			require.Zero(t, target.imports)
		}
		s.requireRestoredInto(target, all, Restore{Name: older.Name(), IgnoreLaterDeletes: isLater})
	}
}

func TestResumedRestoreNamesAndUndoesLaterDeletes(t *testing.T) {
	lowerLimit(t, &importLimit, BatchSize{Count: 1, Bytes: imports.BatchBytes})
	s, target := newSource(t, samples{"erased": {1}, "kept": {2}}, samples{"kept": {121}}), newCluster(t, "new", "eu")
	s.backUp(s.bucket)
	s.record("a", 1, 300, deleted("erased", 120))
	target.maxImports = 1
	finished := func(r Result) { require.EqualValues(t, 1, r.Deleted) }
	require.Error(t, target.restore(s.bucket, Restore{Finished: finished}))
	finished = func(r Result) { require.Equal(t, causeResumed, causes(r.Uncounted)) }
	require.Error(t, target.restore(s.bucket, Restore{Finished: finished}))
	target.maxImports = 0
	s.requireRestoredInto(target, samples{"erased": {1}, "kept": {2, 2, 121}}, Restore{IgnoreLaterDeletes: true})
}

func TestUntilExcludesExemplars(t *testing.T) {
	all := samples{"m": {1, 2}}
	s, target := newSource(t, all), newCluster(t, "new", "eu")
	s.withExemplars(s.backUp(s.bucket), all)
	exemplars := target.recordExemplars()
	require.NoError(t, target.restore(s.bucket, Restore{Until: time.UnixMilli(minute)}))
	require.Equal(t, samples{"m": {1}}, exemplars)
}
