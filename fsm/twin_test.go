// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// twinLevel is the newest log format level that the model implements. The next one changes HA
// deduplication, which TestElectionIsDeterministic covers. Later kinds of entries have the same
// effect at any level.
const twinLevel = levelFamilies - 1

// TestTwin is a model-based test. It applies the same random log to a simple model and to several
// state machines, which freeze, flush, compact, clean up tombstones, crash, restart and install
// each other's snapshots at different times. Some are queried concurrently. The results of all
// entries and the stored data must always be equal. Further state machines miss parts of the log,
// and catch up from the others and from each other.
//
// To run it for longer, or to reproduce a failure:
//
//	DEUCALION_RUNS=100 DEUCALION_TWIN_ENTRIES=200 go test -timeout 2h ./fsm -run TestTwin
//	DEUCALION_SEED=1 DEUCALION_TWIN_ENTRIES=200 go test ./fsm -run TestTwin
func TestTwin(t *testing.T) {
	runs, entries := envInt("DEUCALION_RUNS", 5), envInt("DEUCALION_TWIN_ENTRIES", 120)
	if testing.Short() {
		runs, entries = envInt("DEUCALION_RUNS", 1), envInt("DEUCALION_TWIN_ENTRIES", 60)
	}
	seeds := testseed.List(t, runs)
	// Each flush and compaction allocates megabytes of buffers for only a few hundred samples.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	eventCounts := map[string]int{}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newTwin(t, seed)
			w.startAbsentees(seed)
			t.Cleanup(func() {
				if t.Failed() { // The generated entries do not depend on the length of the run.
					t.Logf("To reproduce: DEUCALION_SEED=%d DEUCALION_TWIN_ENTRIES=%d go test ./fsm -run '^TestTwin$'", seed,
						min(entries, len(w.log)))
				}
			})
			w.run(entries)
			t.Logf("%d entries: all replicas equal; %v", entries, w.events)
			for event, n := range w.events {
				eventCounts[event] += n
			}
		})
	}
	for _, events := range []struct {
		least int // Minimum number of entries; a shorter run may miss events by chance.
		names []string
	}{{600, rareEvents}, {3000, rarestEvents}} {
		for _, event := range events.names {
			if !t.Failed() && len(seeds)*entries >= events.least {
				require.NotZero(t, eventCounts[event], "the generated logs never produced the event %q", event)
			}
		}
	}
}

// rareEvents are corner cases that the generator must keep producing.
var rareEvents = []string{
	"series dropped",
	"dropped ID used",
	"nonexistent ID used",
	"sent again with labels",
	"dropped series written again",
	"several snapshots installed",
	"older snapshot restored",
	"own blocks kept",
	"snapshot right after a catch-up",
	"catch-up from a replica that has caught up",
	"stale marker of another owner rejected",
	"entry with an expired fencing term",
	"blocks imported",
	"old block imported",
	"newest sample of a series imported",
	"imported sample deleted",
	"sample deduplicated",
	"only floats of known series",
	"cutoff lowered",
	"sample expired by a rule",
	"imported sample expired by a rule",
	"expired sample written",
	"retention rule relaxed",
}

// rarestEvents occur in only half to three quarters of the logs with 120 entries. One of them, a
// query that runs entirely within a restore, also depends on goroutine scheduling.
var rarestEvents = []string{
	"stale marker for an unknown series",
	"series dropped by a delete",
	"series forgotten",
	"exemplar of a dropped series",
	"missed deletes applied to own blocks",
	"window widened after a drop",
	"imported sample lost to another value",
	"imported sample below the cutoff",
	"metadata expired",
	"write rejected because of an imported sample",
	"queried during a restore",
	"gap filled by a standby sample",
	"standby sample deleted",
	"retry with another start timestamp",
	"imported below a former cutoff",
	"cutoff overtaken by an import",
}

func envInt(name string, def int) int {
	if n, err := strconv.Atoi(os.Getenv(name)); err == nil {
		return n
	}
	return def
}

// schedule describes how one replica is configured and disturbed.
type schedule struct {
	name string
	// Probability in percent after each entry.
	freeze, flush, compact, snapshot, crash, clean, install int
	// Likewise, for resolving deletes and imports.
	resolve int
	// Storage does its maintenance on background goroutines.
	background bool
	// A watcher queries the replica concurrently.
	watch       bool
	hashClasses uint64 // See Options.hashClasses.
}

var schedules = []schedule{
	{name: "plain"},
	{name: "freezer", freeze: 20, flush: 20, compact: 5, resolve: 50},
	{name: "crasher", freeze: 5, flush: 10, compact: 5, resolve: 10, snapshot: 6, crash: 5, clean: 2, hashClasses: 1},
	{name: "cleaner", freeze: 10, flush: 30, compact: 30, clean: 20, snapshot: 5},
	{name: "borrower", freeze: 5, flush: 10, compact: 5, resolve: 10, crash: 2, snapshot: 4, install: 12, watch: true, hashClasses: 3},
	{name: "background", background: true, crash: 1, snapshot: 3, clean: 5, install: 4, watch: true, hashClasses: 7},
}

// maxSnaps is the number of snapshots that a replica keeps, like the snapshot store in package
// cluster.
const maxSnaps = 3

type replica struct {
	schedule
	dir   string
	snaps []snap    // Oldest first.
	taken *Snapshot // If set, it is persisted after the next entry has been applied.

	counted seriestable.Cardinality // Updated incrementally, across restarts.

	// The fields below are shared with the watcher.
	mu       sync.RWMutex // Write-locked while f is replaced.
	f        *FSM
	restores atomic.Int64 // Incremented at the start and end of a restore, so odd during one.
	low      atomic.Int64 // Index to which the current restore goes back.
}

type snap struct {
	dir   string
	index int
}

// twin is one run of TestTwin.
type twin struct {
	*testing.T
	rng      *rand.Rand
	dir      string
	model    *twinModel
	replicas []*replica
	log      [][]byte
	now      int64
	n        int    // Counter for unique names.
	level    uint32 // The log format level to which the cluster is upgraded.
	previous []genSample
	begun    atomic.Int64 // Index of the last entry that a replica may have started to apply.
	events   map[string]int
	imports  importFiles
	watchers []*watcher

	// absentees lag behind the log, so they are not among the replicas. See twin_absence_test.go.
	absentees  []*replica
	absenceRNG *rand.Rand

	gracePeriods bool // Whether changes of the retention policy have them.
	recordsTimes bool // Whether the retention entries are those of levelUndoWindow.
}

func newTwin(t *testing.T, seed uint64) *twin {
	dir := t.TempDir()
	w := &twin{
		T: t, rng: rand.New(rand.NewPCG(seed, 0)), dir: dir, model: newModel(), now: 10_000 * minute,
		level: twinLevel, events: map[string]int{}, imports: importFiles(filepath.Join(dir, "imports")),
	}
	require.NoError(t, os.Mkdir(string(w.imports), 0o777))
	w.model.events = w.events
	for _, s := range schedules {
		r := &replica{schedule: s, dir: filepath.Join(dir, s.name)}
		r.f = w.open(r, "")
		w.replicas = append(w.replicas, r)
	}
	w.watchers = w.startWatchers(seed)
	t.Cleanup(func() {
		for _, x := range w.watchers {
			x.stop()
		}
		for _, r := range slices.Concat(w.replicas, w.absentees) {
			if r.taken != nil {
				r.taken.Release()
			}
			r.f.Close()
		}
	})
	return w
}

func (w *twin) open(r *replica, from string) *FSM {
	o := Options{Dir: r.dir, Storage: storage.Options{Manual: !r.background}}
	if r.background {
		o.Storage.FreezeSamples = 100
	}
	if r.hashClasses > 0 {
		o.hashClasses = r.hashClasses
	}
	f, err := Open(o, from)
	require.NoError(w, err)
	f.SetImportFiles(w.imports)
	return f
}

func (w *twin) chance(percent int) bool { return w.rng.IntN(100) < percent }

// between returns a random number in [from, to].
func between[N int | int64 | uint64](w *twin, from, to N) N {
	return from + N(w.rng.Uint64N(uint64(to-from)+1))
}

func oneOf[V any](w *twin, all []V) V { return all[w.rng.IntN(len(all))] }

func (w *twin) run(entries int) {
	w.settings(entry.Settings{MaxExemplars: 50, ClusterID: "twin", MinVersion: oneOf(w, []uint32{0, w.level})})
	for i := range entries {
		w.step()
		for _, r := range w.replicas {
			w.disturb(r)
		}
		w.stepAbsentees()
		for _, x := range w.watchers {
			require.NoError(w, x.err(), "%s: concurrent query failed", x.r.name)
		}
		if i%20 == 19 || i == entries-1 {
			w.compare()
		}
	}
	w.compareDigests()
	w.compareUserSnapshots()
	for _, x := range w.watchers {
		x.stop()
		require.NoError(w, x.err(), "%s: concurrent query failed", x.r.name)
		require.NotZero(w, x.complete, "%s: no concurrent query ran without a restore", x.r.name)
		w.events["queried during a restore"] += x.during
		w.events["queried"] += x.complete
	}
}

// apply applies the next entry to every replica, and compares the results with the model's.
func (w *twin) apply(entry []byte, want []Rejection, unknown bool) {
	w.log = append(w.log, entry)
	index := uint64(len(w.log))
	w.begun.Store(int64(index))
	for _, x := range w.watchers {
		x.kick()
	}
	for _, r := range w.replicas {
		got := r.f.Apply(index, 1, entry)
		r.f.Publish(index, 1)
		require.NoError(w, r.f.Err(), r.name)
		require.Empty(w, got.Err, r.name)
		require.Equal(w, unknown, got.Unknown, "%s: entry %d", r.name, index)
		require.Equal(w, want, got.Refused, "%s: entry %d", r.name, index)
	}
}

// disturb randomly runs maintenance on a replica, crashes it or installs a snapshot, according to
// its schedule.
func (w *twin) disturb(r *replica) {
	w.persist(r)
	s := r.f.Storage()
	if w.chance(r.flush) {
		s.SetFloatEncoding(oneOf(w, []chunkenc.Encoding{chunkenc.EncXOR, chunkenc.EncXOR2}))
	}
	if w.chance(r.freeze) {
		s.Freeze()
	}
	if w.chance(r.flush) {
		_, err := s.FlushOne()
		require.NoError(w, err)
	}
	if w.chance(r.resolve) {
		_, err := s.ResolveDeletesOne()
		require.NoError(w, err)
	}
	if w.chance(r.resolve) {
		_, err := s.DeduplicateOne()
		require.NoError(w, err)
	}
	if w.chance(r.compact) {
		_, err := s.CompactOne()
		require.NoError(w, err)
	}
	if w.chance(r.clean) {
		w.n++
		// Races with later entries; a crash interrupts it.
		r.f.local.tasks.startCleanup(fmt.Sprint("local-", w.n))
	}
	if w.chance(r.snapshot) {
		var err error
		r.taken, err = r.f.Snapshot()
		require.NoError(w, err)
	}
	if w.chance(r.crash) {
		w.crash(r)
	}
	if w.chance(r.install) {
		w.installSnapshot(r)
	}
}

func (w *twin) persist(r *replica) {
	s := r.taken
	if s == nil {
		return
	}
	r.taken = nil
	w.n++
	dir := filepath.Join(w.dir, fmt.Sprintf("snap-%s-%d", r.name, w.n))
	require.NoError(w, os.Mkdir(dir, 0o777))
	var previous string
	if n := len(r.snaps); n > 0 {
		previous = r.snaps[n-1].dir
	}
	require.NoError(w, s.PersistAfter(w.Context(), dir, previous))
	s.Release()
	require.NoError(w, snapshot.Verifier(true)(dir))
	r.keep(snap{dir, int(s.Index())})
}

// keep records a snapshot. It does not remove the files of the snapshots that it evicts, because
// other replicas may have installed them.
func (r *replica) keep(s snap) {
	r.snaps = append(r.snaps, s)
	r.snaps = r.snaps[max(0, len(r.snaps)-maxSnaps):]
}

// crash restarts a replica from one of its snapshots, usually the newest, and replays the log.
func (w *twin) crash(r *replica) {
	w.persist(r)
	var from snap
	if n := len(r.snaps); n > 0 {
		if n > 1 && w.chance(30) {
			n--
			w.events["older snapshot restored"]++
		}
		from = r.snaps[n-1]
	}
	r.mu.Lock()
	require.NoError(w, r.f.Close())
	r.f = w.open(r, from.dir)
	r.restoring(from.index)
	r.mu.Unlock()
	w.replay(r, from.index, len(w.log))
	r.restored()
}

// installSnapshot installs another replica's snapshot into a running state machine, as Raft does
// for a follower that is far behind. It may install an old snapshot, replay part of the log and
// then install a newer one, as happens when catching up takes too long.
func (w *twin) installSnapshot(r *replica) {
	w.persist(r)
	from := w.replicas[between(w, 0, len(w.replicas)-1)]
	if len(from.snaps) == 0 {
		return
	}
	first := between(w, 0, len(from.snaps)-1)
	chain := slices.Clone(from.snaps[first:])
	// The source may itself have installed an older snapshot.
	slices.SortFunc(chain, func(a, b snap) int { return a.index - b.index })
	if !w.chance(50) {
		chain = chain[:1]
	}
	r.restoring(chain[0].index)
	for i, s := range chain {
		if w.chance(60) {
			s.dir = w.assemble(r, s)
		}
		require.NoError(w, r.f.Restore(s.dir))
		w.checkInstalled(r, s)
		to := len(w.log)
		if i+1 < len(chain) {
			to = between(w, s.index, chain[i+1].index)
			w.events["several snapshots installed"]++
		}
		w.replay(r, s.index, to)
		r.keep(s)
	}
	r.restored()
	w.events["snapshot installed"]++
}

// checkInstalled compares r with the model right after r has installed s. Later entries may delete
// or expire the samples that the installation lost.
func (w *twin) checkInstalled(r *replica, s snap) {
	const mint, maxt = -1 << 50, 1 << 50
	got, err := querySamples(w.Context(), r.f, mint, maxt, false)
	require.NoError(w, err)
	require.NoError(w, w.model.check(got, mint, maxt, int64(s.index), int64(s.index)), "%s at index %d", r.name, s.index)
}

// assemble rebuilds the snapshot s from its blocks and those of r's newest snapshot that is not
// newer than s, as snapshot catch-up does over the network.
func (w *twin) assemble(r *replica, s snap) string {
	var b *snapshot.Base
	for _, own := range r.snaps {
		if own.index <= s.index && (b == nil || uint64(own.index) >= b.Index()) {
			var err error
			b, err = snapshot.OpenBase(w.Context(), own.dir)
			require.NoError(w, err)
		}
	}
	m, err := snapshot.ReadManifest(s.dir)
	require.NoError(w, err)
	c, err := snapshot.PlanCatchUp(m, filepath.Join(s.dir, snapshot.StateName), b)
	require.NoError(w, err)
	if len(c.Keep) > 0 {
		w.events["own blocks kept"]++
	}
	if len(c.Deletes) > 0 {
		w.events["missed deletes applied to own blocks"]++
	}
	dst, err := os.MkdirTemp(w.dir, "assembled-")
	require.NoError(w, err)
	require.NoError(w, c.Assemble(w.Context(), dst, filepath.Join(s.dir, snapshot.BlocksName), filepath.Join(s.dir, snapshot.StateName)))
	require.NoError(w, snapshot.Verifier(true)(dst))
	return dst
}

func (r *replica) restoring(index int) {
	r.low.Store(int64(index))
	r.restores.Add(1)
}

func (r *replica) restored() { r.restores.Add(1) }

func (w *twin) replay(r *replica, from, to int) {
	index, _ := r.f.Applied()
	require.EqualValues(w, from, index, r.name)
	for i := from; i < to; i++ {
		for _, x := range w.watchers {
			if x.r == r {
				x.kick()
			}
		}
		r.f.Apply(uint64(i+1), 1, w.log[i])
		r.f.Publish(uint64(i+1), 1)
	}
	require.NoError(w, r.f.Err(), r.name)
}

func (w *twin) compare() {
	a := w.now - between(w, 0, 500*minute)
	b := a + between(w, 0, 200*minute)
	group := labels.MustNewMatcher(labels.MatchEqual, "g", fmt.Sprint(between(w, 0, 2)))
	for _, rg := range [][2]int64{{-1 << 50, 1 << 50}, {a, b}, {a, a}} {
		want := w.model.dump(rg[0], rg[1])
		names, values := w.model.labels(rg[0], rg[1], "i")
		for _, r := range w.replicas {
			for _, way := range dumps {
				require.Equal(w, want, way.dump(w, r.f, rg[0], rg[1]), "%s: entry %d, range %v, %s", r.name, len(w.log), rg, way.name)
			}
			gotNames, gotValues := labelsOf(w, r.f, rg[0], rg[1], "i")
			require.Equal(w, names, gotNames, "%s: label names in %v", r.name, rg)
			require.Equal(w, values, gotValues, "%s: label values in %v", r.name, rg)
			require.Equal(w, newestOf(w, w.Context(), r.f, rg[0], rg[1]),
				newestOf(w, seriesutil.WithFlags(w.Context(), seriesutil.LatestOnly), r.f, rg[0], rg[1]), "%s: newest samples in %v", r.name, rg)
			require.Equal(w, w.model.series(rg[0], rg[1], group), seriesOf(w, r.f, rg[0], rg[1], group), "%s: series in %v", r.name, rg)
			require.Equal(w, w.model.series(rg[0], rg[1], group), valuesOf(w, r.f, rg[0], rg[1], group),
				"%s: label values of %s in %v", r.name, group, rg)
		}
	}
	for _, r := range w.replicas {
		require.Equal(w, w.model.exemplarDump(), exemplarDump(w, r.f), "%s: exemplars", r.name)
		require.Equal(w, w.model.metadata(), r.f.MetricMetadata(), "%s: metadata", r.name)
		require.Equal(w, w.model.tableDump(), tableDump(r.f), "%s: series table", r.name)
		var recounted seriestable.Cardinality
		recounted.Count(r.f.replicated.table.Load())
		r.counted.Count(r.f.replicated.table.Load())
		require.Equal(w, recounted.Rank("g", 10), r.counted.Rank("g", 10), "%s: incrementally updated cardinality", r.name)
		values := r.f.Values("")
		maps.DeleteFunc(values, func(key string, _ []byte) bool {
			return strings.HasPrefix(key, kv.ScrapeSlots.Prefix()) || strings.HasPrefix(key, kv.ScrapedTargets.Prefix())
		})
		w.compareTargets(r)
		require.Equal(w, w.model.values, values, "%s: values", r.name)
		require.Equal(w, w.model.shipped, r.f.SendPositions(), "%s: positions of remote-write endpoints", r.name)
		require.Equal(w, w.model.settings, r.f.Settings(), "%s: settings", r.name)
		require.Equal(w, w.model.maxT, r.f.MaxTime(), "%s: largest timestamp", r.name)
		require.Equal(w, w.model.cutoff, r.f.Cutoff(), "%s: cutoff", r.name)
	}
	// The model does not track the type of a series' newest sample, which determines the type of a
	// later stale marker.
	for _, r := range w.replicas[1:] {
		require.Equal(w, kindDump(w.replicas[0].f), kindDump(r.f), r.name)
	}
}

// compareUserSnapshots takes a user snapshot on each replica, and reads it with Prometheus's TSDB.
func (w *twin) compareUserSnapshots() {
	// Let the cleanups finish, because they wait for flushes and the number of running tasks is
	// limited.
	for _, r := range w.replicas {
		require.Eventually(w, func() bool {
			if !r.background {
				_, err := r.f.Storage().FlushOne()
				assert.NoError(w, err, r.name)
			}
			return r.f.local.tasks.running() == 0
		}, time.Minute, time.Millisecond, "%s: tombstone cleanups did not finish", r.name)
	}
	w.apply(entry.EncodeUserSnapshot(entry.UserSnapshot{ID: "final", Name: "final"}), nil, false)
	want := w.model.dump(-1<<50, 1<<50)
	for _, r := range w.replicas {
		require.NoError(w, r.f.WaitTask(w.Context(), "final"), r.name)
		require.Equal(w, want, dumpDirectory(w, filepath.Join(r.dir, "snapshots", "final")), "%s: user snapshot", r.name)
	}
}
