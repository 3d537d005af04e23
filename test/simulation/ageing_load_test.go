// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	// A page of the series table has 4,096 IDs. Two years use about 16 pages, and leave survivors on
	// all of them.
	churnPerDay      = 200
	survivors        = 75
	daysPerSurvivor  = 12
	ageingShards     = 10
	samplesPerSeries = 20 // per day, a minute apart
	samplesPerDay    = (churnPerDay + survivors) * samplesPerSeries
	// Raft keeps at least 256 entries. With larger requests, they would outweigh the blocks.
	seriesPerRequest = 12

	largeImportSeries  = 3 * (churnPerDay + survivors)
	largeImportSamples = largeImportSeries * samplesPerSeries
)

// ageingLoad writes, deletes, imports and queries samples. It never retries, so a rejected request
// fails the test. Its choices depend only on the seed and the day of the month, so that months are
// comparable.
type ageingLoad struct {
	w       *world
	values  *rand.Rand
	created int             // number of series so far
	lasting []labels.Labels // the survivors, oldest first
	model   []seriesDay     // the samples within the retention; in time order for each series
}

// seriesDay holds the samples that a series has on one day.
type seriesDay struct {
	labels  labels.Labels
	samples []sample
}

func newAgeingLoad(w *world) *ageingLoad {
	l := &ageingLoad{w: w, values: w.rng(6, 0)}
	for i := range survivors { // Like later survivors, each has its own metric name.
		l.lasting = append(l.lasting, l.newSeries("requests", ageingShards)[i%ageingShards])
	}
	return l
}

// daysAgo returns the timestamp of the midnight that began the day n days before today.
func daysAgo(n int) int64 {
	return time.Now().Truncate(oneDay).UnixMilli() - int64(n)*oneDay.Milliseconds()
}

// newSeries returns n series that have never existed. Their metric name and job are new too.
func (l *ageingLoad) newSeries(prefix string, n int) (series []labels.Labels) {
	name := fmt.Sprintf("%s_%07d", prefix, l.created)
	for i := range n {
		l.created++
		series = append(series, labels.FromStrings(
			"__name__", name, "job", name, "pod", fmt.Sprintf("pod-%07d", l.created), "shard", strconv.Itoa(i%ageingShards)))
	}
	return series
}

// generate returns n samples for a series on the day that is age days ago, and adds them to the model.
func (l *ageingLoad) generate(ls labels.Labels, age, n int) []sample {
	end := wakeTime
	if daysAgo(age)/oneDay.Milliseconds()%5 == 0 {
		end -= 10 * time.Minute // The samples span two partitions, whose blocks are then compacted.
	}
	samples := make([]sample, n)
	for i := range samples {
		timeOfDay := end - time.Duration(n-i)*time.Minute
		samples[i] = sample{daysAgo(age) + timeOfDay.Milliseconds(), l.values.Float64()}
	}
	l.model = append(l.model, seriesDay{ls, samples})
	return samples
}

// request calls f with the node whose turn it is, or with the next node if that one is down.
func (l *ageingLoad) request(name string, turn int, f func(context.Context, *process) error) {
	ctx, cancel := context.WithTimeout(l.w.Context(), 5*time.Minute)
	defer cancel()
	m := l.w.machines[turn%len(l.w.machines)]
	if m.running.Load() == nil {
		m = l.w.machines[(turn+1)%len(l.w.machines)]
	}
	err := m.use(func(p *process) error { return f(ctx, p) })
	require.NoError(l.w, err, "%s on %s at %s", name, m.id, time.Now().Format(time.DateTime))
}

// write appends today's samples. Now and then a new series survives and replaces the oldest
// survivor, so the number of live series is constant while their IDs spread out.
func (l *ageingLoad) write(day int) {
	expired := daysAgo(ageingBucketDays)
	l.model = slices.DeleteFunc(l.model, func(s seriesDay) bool { return s.samples[0].t < expired })
	fresh := l.newSeries("requests", churnPerDay)
	for series := range slices.Chunk(slices.Concat(l.lasting, fresh), seriesPerRequest) {
		l.request("write", day, func(ctx context.Context, p *process) error { return l.commit(ctx, p, series) })
	}
	if day%daysPerSurvivor == 0 {
		shard, err := strconv.Atoi(l.lasting[0].Get("shard"))
		require.NoError(l.w, err)
		l.lasting = append(l.lasting[1:], fresh[shard])
	}
}

func (l *ageingLoad) commit(ctx context.Context, p *process, series []labels.Labels) error {
	b := p.fsm.NewBatch()
	defer b.Release()
	for _, ls := range series {
		b.Series(ls)
		for _, x := range l.generate(ls, 0, samplesPerSeries) {
			b.Add(storage.Sample{T: x.t, V: x.v})
		}
	}
	out, err := b.Commit(ctx, p.cluster.Requests)
	if err == nil && len(out.Refused) > 0 {
		return fmt.Errorf("samples were rejected: %v", out.Refused)
	}
	return err
}

// change runs the admin call of a day of the month, if it has one.
func (l *ageingLoad) change(day int) {
	rng := l.w.rng(7, day)
	switch day {
	case 3, 9, 21: // A few samples, on the nodes or only in the bucket.
		age := 1 + rng.IntN(ageingBucketDays-2)
		l.delete(rng, daysAgo(age), daysAgo(age-1))
	case 15: // Some series of every block, so that the cleanup rewrites all blocks.
		l.delete(rng, daysAgo(ageingBucketDays), daysAgo(0))
	case 18:
		l.cleanTombstones()
	case 12:
		l.importSeries(rng, l.newSeries("migrated", largeImportSeries), 2, 2, samplesPerSeries)
	case 27: // The backfill of a recording rule, which overlaps most blocks.
		l.importSeries(rng, l.newSeries("recorded", 1), ageingBucketDays-2, 1, 1)
	}
}

func randomShard(rng *rand.Rand) *labels.Matcher {
	return labels.MustNewMatcher(labels.MatchEqual, "shard", strconv.Itoa(rng.IntN(ageingShards)))
}

func (s seriesDay) matches(mint, maxt int64, m *labels.Matcher) bool {
	return mint <= s.samples[0].t && s.samples[0].t <= maxt && m.Matches(s.labels.Get(m.Name))
}

// delete deletes one shard from whole days. The range must not include today, because a survivor
// would then get a new ID.
func (l *ageingLoad) delete(rng *rand.Rand, mint, maxt int64) {
	m := randomShard(rng)
	l.model = slices.DeleteFunc(l.model, func(s seriesDay) bool { return s.matches(mint, maxt, m) })
	l.request("delete", rng.Int(), func(ctx context.Context, p *process) error {
		x := entry.Delete{ID: fmt.Sprint("delete-", time.Now().UnixNano()), Mint: mint, Maxt: maxt, Selectors: [][]*labels.Matcher{{m}}}
		_, err := p.cluster.Requests.Propose(ctx, entry.EncodeDelete(x))
		return err
	})
}

func (l *ageingLoad) cleanTombstones() {
	l.request("clean_tombstones", 0, func(ctx context.Context, p *process) error {
		id := fmt.Sprint("clean-", time.Now().UnixNano())
		result, err := p.cluster.Requests.Propose(ctx, entry.EncodeClean(id))
		if err == nil {
			_, err = p.cluster.Requests.AwaitAll(ctx, result.Index, id)
		}
		return err
	})
}

// importSeries imports a block with perDay samples for each day from oldest to newest days ago.
func (l *ageingLoad) importSeries(rng *rand.Rand, all []labels.Labels, oldest, newest, perDay int) {
	var series []promstorage.Series
	for _, ls := range all {
		var samples []sample
		for age := oldest; age >= newest; age-- {
			samples = append(samples, l.generate(ls, age, perDay)...)
		}
		series = append(series, promstorage.NewListSeries(ls, chunkSamples(samples)))
	}
	dir, err := tsdb.CreateBlock(series, filepath.Join(l.w.dir, "import"), 0, slog.New(slog.DiscardHandler))
	require.NoError(l.w, err)
	l.request("import", rng.Int(), func(ctx context.Context, p *process) error {
		_, err := p.imports.ImportBlocks(ctx, imports.Options{}, dir)
		return err
	})
	require.NoError(l.w, os.RemoveAll(dir))
}

// query compares one shard with the model, or all samples at the end of a month. It also checks that
// both retentions are enforced.
func (l *ageingLoad) query(day int) {
	rng := l.w.rng(8, day)
	mint, m := daysAgo(rng.IntN(ageingBucketDays)), randomShard(rng)
	if day == daysPerMonth-1 {
		mint, m = daysAgo(ageingBucketDays-1), everything
	}
	l.compare(day+1, mint, m)
	l.request("query", day+1, func(_ context.Context, p *process) error { return checkOldest(p) })
}

// compare compares the matching samples from mint on with the model, on the node whose turn it is.
func (l *ageingLoad) compare(turn int, mint int64, m *labels.Matcher) {
	maxt := time.Now().UnixMilli()
	want := map[string][]sample{}
	for _, s := range l.model {
		if s.matches(mint, maxt, m) {
			key := s.labels.String()
			want[key] = append(want[key], s.samples...)
		}
	}
	l.request("query", turn, func(ctx context.Context, p *process) error {
		if err := p.catchUp(ctx); err != nil {
			return err
		}
		got, err := samplesOf(ctx, p.longTerm.Queryable, mint, maxt, m)
		if err != nil {
			return err
		}
		maps.DeleteFunc(got, func(_ string, samples []sample) bool { return len(samples) == 0 })
		if !maps.EqualFunc(got, want, slices.Equal) {
			return fmt.Errorf("the result for %s and the model differ: %s", m, difference(formatSamples(got), formatSamples(want)))
		}
		return nil
	})
}

// checkOldest returns an error if the node or the bucket has samples that should have expired.
func checkOldest(p *process) error {
	const lagDays = 2 + everyThirdDay // A block spans two days, and nothing expires during a skip.
	local, err := p.fsm.StartTime()
	if local < daysAgo(ageingLocalDays+lagDays) || p.longTerm.MinTime() < daysAgo(ageingBucketDays+lagDays) {
		return fmt.Errorf("samples have not expired: the node starts at %s and the bucket at %s", formatTime(local), formatTime(p.longTerm.MinTime()))
	}
	return err
}
