// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage"
)

// fixedState returns a state machine with samples, exemplars, metadata, a delete and a cutoff.
func fixedState(t testing.TB) (*FSM, *raftLog) {
	f := newFSM(t, "")
	l := newLog(f)
	l.apply(t, entry.EncodeSettings(goldenSettings()))
	e := goldenFresh()
	e.Metadata = []entry.Metadata{
		{Family: "old", Metadata: metadata.Metadata{Type: "counter", Help: "first"}},
		{Family: "old", Metadata: metadata.Metadata{Type: "gauge", Unit: "s", Help: "second"}},
	}
	l.apply(t, e.Encode())
	f.Storage().Freeze()
	_, err := f.Storage().FlushOne()
	require.NoError(t, err)
	l.apply(t, entry.EncodeDelete(entry.Delete{ID: "d1", Selectors: [][]*labels.Matcher{equals("n", "b")}, Mint: base, Maxt: base + 100}))
	l.apply(t, entry.EncodeCutoff(base-1000))
	put(t, f, l, labels.FromStrings(model.MetricNameLabel, "old", "n", "b"), base+20_000, 4)
	l.leader.Publish(uint64(l.len()), 3)
	return f, l
}

// persist writes a snapshot of f and returns its directory.
func persist(t testing.TB, f *FSM) string {
	t.Helper()
	s, err := f.Snapshot()
	require.NoError(t, err)
	defer s.Release()
	dir := t.TempDir()
	require.NoError(t, s.Persist(t.Context(), dir))
	require.NoError(t, snapshot.Verifier(true)(dir))
	return dir
}

// describeState formats the state of f for comparison.
func describeState(t testing.TB, f *FSM) string {
	t.Helper()
	i, term := f.Applied()
	ex := f.replicated.exemplars.Copy()
	return fmt.Sprintln(i, term, f.Settings(), f.Cutoff(), f.MaxTime(), f.replicated.requestIDs.order, f.MetricMetadata(),
		ex) + tableDump(f) + "\n" + dump(t, f)
}

// Queries during a restore see either the old or the new state, never a partial one.
func TestRestoreIsAtomicForReaders(t *testing.T) {
	const n = 2000
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: n}))
	var ms []entry.Metadata
	for i := range n {
		addExemplar(f, name("x"), exemplarAt(base+int64(i), i))
		ms = append(ms, entry.Metadata{Family: fmt.Sprint("family", i), Metadata: metadata.Metadata{Help: "h"}})
	}
	f.replicated.metadata.merge(ms)
	dir := persist(t, f)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 100 {
			assert.NoError(t, f.Restore(dir))
		}
	}()
	t.Cleanup(func() { <-done })
	for {
		require.Equal(t, 1+n, strings.Count(exemplarDump(t, f), "{"), "expected one series and all of its exemplars")
		require.Len(t, f.MetricMetadata(), n)
		select {
		case <-done:
			return
		default:
		}
	}
}

// No entry is applied while a snapshot is taken, so its cost must not grow with the labels or
// owners of the series.
func TestSnapshotOfManySeriesAllocatesLittle(t *testing.T) {
	const n = 50_000
	f, l := newSingleNode(t)
	write := func(ts int64) {
		commit(t, f, l, func(b *Batch) {
			b.SetWriteOptions(entry.WriteOptions{Owner: "target"})
			for i := range n {
				b.Series(name(fmt.Sprint("m", i)))
				b.Add(storage.Sample{T: ts, V: 1})
			}
		})
	}
	write(base)
	persist(t, f) // The next snapshot reuses this one's buffers.
	write(base + 1)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	s, err := f.Snapshot()
	runtime.ReadMemStats(&after)
	require.NoError(t, err)
	s.Release()
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(10*n), "bytes")
}

// The encoding of the state must not change, because other versions read it. TestSnapshotFormats
// checks that this version reads theirs.
func TestSnapshotGoldenState(t *testing.T) {
	f, _ := fixedState(t)
	dir := persist(t, f)
	b, err := os.ReadFile(filepath.Join(dir, snapshot.StateName))
	require.NoError(t, err)
	golden(t, "state-6", b)

	var tags []byte
	for rest := b; len(rest) > 0; {
		n := int(rest[1]) | int(rest[2])<<8 | int(rest[3])<<16 | int(rest[4])<<24
		tags = append(tags, rest[0])
		rest = rest[5+n:]
	}
	require.Equal(t, []byte{1, 10, 3, 4, 4, 5}, tags, "header, rows, exemplars, metadata twice, end")

	b, err = os.ReadFile(filepath.Join(persist(t, newFSM(t, "")), snapshot.ManifestName))
	require.NoError(t, err)
	golden(t, "manifest-6", b)

	// Earlier releases wrote the same manifest with a lower version, at first without the state for a
	// catch-up.
	m, err := snapshot.ParseManifest(b)
	require.NoError(t, err)
	m.Version = 3
	for _, file := range []string{"manifest-empty-catch-up", "manifest-empty"} {
		earlier, err := snapshot.ParseManifest(readGolden(t, file))
		require.NoError(t, err)
		require.Equal(t, m, earlier)
		m.CatchUp = nil
	}

	old := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(old, snapshot.StateName), readGolden(t, "state-2"), 0o666))
	read := func(dir string) *snapshot.State {
		var series []snapshot.Series
		s, err := snapshot.ReadState(dir, func(s snapshot.Series) { series = append(series, s) })
		require.NoError(t, err)
		s.Series = series
		return s
	}
	require.Equal(t, read(dir), read(old))
}

// corruptCopy returns a copy of a snapshot in which change has modified one file. If change returns
// nil, the file is removed.
func corruptCopy(t *testing.T, dir, file string, change func([]byte) []byte) string {
	t.Helper()
	c := t.TempDir()
	require.NoError(t, os.CopyFS(c, os.DirFS(dir)))
	name := filepath.Join(c, file)
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	require.NoError(t, os.Remove(name))
	if b = change(b); b != nil {
		require.NoError(t, os.WriteFile(name, b, 0o666))
	}
	return c
}

func TestSnapshotDamage(t *testing.T) {
	f, _ := fixedState(t)
	dir := persist(t, f)
	blocks, err := os.ReadDir(filepath.Join(dir, snapshot.BlocksName))
	require.NoError(t, err)
	block := filepath.Join(snapshot.BlocksName, blocks[0].Name())
	flip := func(b []byte) []byte { b[len(b)/2] ^= 4; return b }
	flipFirst := func(b []byte) []byte { b[0] ^= 1; return b }
	flipLast := func(b []byte) []byte { b[len(b)-2] ^= 1; return b }
	cut := func(b []byte) []byte { return b[:len(b)-1] }
	remove := func([]byte) []byte { return nil }
	files := []string{
		snapshot.ManifestName, snapshot.StateName, filepath.Join(block, "meta.json"),
		filepath.Join(block, "tombstones"), filepath.Join(block, "index"), filepath.Join(block, "chunks", "000001"),
	}
	for i, file := range files {
		changes := map[string]func([]byte) []byte{"cut": cut, "remove": remove}
		if i < 5 {
			changes["flip"], changes["flip first"], changes["flip last"] = flip, flipFirst, flipLast
		}
		for name, change := range changes {
			t.Run(name+" "+filepath.Base(file), func(t *testing.T) {
				bad := corruptCopy(t, dir, file, change)
				err := snapshot.Verifier(false)(bad)
				require.ErrorIs(t, err, snapshot.ErrUnusable)
				require.ErrorContains(t, err, filepath.Join(bad, file))
			})
		}
	}
	require.ErrorIs(t, snapshot.Verifier(false)(t.TempDir()), snapshot.ErrUnusable)
	require.NoError(t, snapshot.Verifier(false)(dir), "the original must be intact")
}

// A verifier reads a file only once if two snapshots share it.
func TestSnapshotVerifierReadsOnce(t *testing.T) {
	f, _ := fixedState(t)
	a, b := persist(t, f), persist(t, f)
	blocks, err := os.ReadDir(filepath.Join(a, snapshot.BlocksName))
	require.NoError(t, err)
	verify := snapshot.Verifier(true)
	require.NoError(t, verify(a))
	segment := filepath.Join(snapshot.BlocksName, blocks[0].Name(), "chunks", "000001")
	w, err := os.OpenFile(filepath.Join(a, segment), os.O_RDWR, 0)
	require.NoError(t, err)
	_, err = w.WriteAt([]byte("no"), 20)
	require.NoError(t, err)
	require.NoError(t, w.Close())
	require.NoError(t, verify(b), "the shared file was already verified, so it must not be read again")
	require.ErrorIs(t, snapshot.Verifier(true)(b), durable.ErrCorrupt)
	require.NoError(t, snapshot.Verifier(false)(b))

	// A file that is not shared is read.
	verify = snapshot.Verifier(false)
	require.NoError(t, verify(a))
	require.ErrorIs(t, verify(corruptCopy(t, b, filepath.Join(snapshot.BlocksName, blocks[0].Name(), "index"), func(x []byte) []byte {
		x[len(x)/2] ^= 4
		return x
	})), durable.ErrCorrupt)
}

// If a block's index has a valid checksum but cannot be opened, Restore fails and leaves the state
// unchanged.
func TestSnapshotCorruptIndex(t *testing.T) {
	f, _ := fixedState(t)
	dir := persist(t, f)
	g, _ := newSingleNode(t)
	before := describeState(t, g)
	blocks, err := os.ReadDir(filepath.Join(dir, snapshot.BlocksName))
	require.NoError(t, err)
	bad := corruptCopy(t, dir, filepath.Join(snapshot.BlocksName, blocks[0].Name(), "index"), func(b []byte) []byte {
		b[len(b)-10] ^= 1 // In the table of contents.
		return b
	})
	bad = rewriteManifest(t, bad, func(m *snapshot.Manifest) {
		for _, b := range m.Blocks {
			for i, x := range b.Files {
				if x.Path == "index" {
					s, err := os.ReadFile(filepath.Join(bad, snapshot.BlocksName, b.ULID.String(), x.Path))
					require.NoError(t, err)
					b.Files[i].CRC32C = crc32.Checksum(s, durable.Castagnoli)
				}
			}
		}
	})
	require.NoError(t, snapshot.Verifier(false)(bad))
	require.ErrorContains(t, g.Restore(bad), blocks[0].Name())
	require.Equal(t, before, describeState(t, g))
	live, err := os.ReadDir(filepath.Join(g.opts.Dir, "live"))
	require.NoError(t, err)
	require.Empty(t, live, "the failed restore must leave no files behind")
}

// rewriteManifest returns a copy of a snapshot with a modified manifest that has a valid checksum.
func rewriteManifest(t *testing.T, dir string, change func(*snapshot.Manifest)) string {
	return corruptCopy(t, dir, snapshot.ManifestName, func(b []byte) []byte {
		var m snapshot.Manifest
		body, _, _ := strings.Cut(string(b), "\n")
		require.NoError(t, json.Unmarshal([]byte(body), &m))
		change(&m)
		tmp := t.TempDir()
		require.NoError(t, m.Write(tmp))
		b, err := os.ReadFile(filepath.Join(tmp, snapshot.ManifestName))
		require.NoError(t, err)
		return b
	})
}

func TestSnapshotVersions(t *testing.T) {
	f, _ := fixedState(t)
	dir := persist(t, f)
	newer := rewriteManifest(t, dir, func(m *snapshot.Manifest) { m.Version = snapshot.Version + 1 })
	file := filepath.Join(newer, snapshot.ManifestName)
	b, err := os.ReadFile(file)
	require.NoError(t, err)
	_, opened := Open(Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}}, newer)
	for _, err := range []error{opened, snapshot.Verifier(false)(newer)} {
		require.ErrorIs(t, err, snapshot.ErrUnusable)
		require.ErrorIs(t, err, entry.ErrNewer)
		require.ErrorContains(t, err, fmt.Sprintf("format version %d", snapshot.Version+1))
		require.ErrorContains(t, err, file)
	}
	after, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, b, after, "the manifest must not be modified")

	before := describeState(t, f)
	err = f.Restore(rewriteManifest(t, dir, func(m *snapshot.Manifest) { m.Index++ }))
	require.ErrorIs(t, err, snapshot.ErrUnusable)
	require.Equal(t, before, describeState(t, f))
}

func TestSnapshotUnknownStateSection(t *testing.T) {
	f, _ := fixedState(t)
	dir := persist(t, f)
	var state []byte
	bad := corruptCopy(t, dir, snapshot.StateName, func(b []byte) []byte {
		state = slices.Concat(b[:len(b)-5], []byte{9, 0, 0, 0, 0}, b[len(b)-5:])
		return state
	})
	bad = rewriteManifest(t, bad, func(m *snapshot.Manifest) {
		m.State.Size, m.State.CRC32C = int64(len(state)), crc32.Checksum(state, durable.Castagnoli)
	})
	before := describeState(t, f)
	require.ErrorIs(t, f.Restore(bad), snapshot.ErrUnusable)
	require.Equal(t, before, describeState(t, f))
}

// A snapshot can hold more series and exemplars than fit into one section of the state file.
func TestSnapshotManySeries(t *testing.T) {
	const stateBatch = 1024
	f := newFSM(t, "")
	l := newLog(f)
	l.apply(t, entry.EncodeSettings(entry.Settings{MaxExemplars: 3 * stateBatch, OutOfOrderWindow: time.Hour}))
	commit(t, f, l, func(b *Batch) {
		for i := range 2*stateBatch + 3 {
			b.Series(labels.FromStrings(model.MetricNameLabel, "m", "i", fmt.Sprint(i)))
			b.Add(storage.Sample{T: base, V: float64(i)})
			b.Exemplar(exemplarAt(base, i))
		}
	})
	g := newFSM(t, persist(t, f))
	require.Equal(t, describeState(t, f), describeState(t, g))
	require.EqualValues(t, 2*stateBatch+3, g.replicated.table.Load().N.Load())
}

// testdata/snapshot-v<N> holds a snapshot of each format version. Versions 1 to 3 contain the state
// that testdata/snapshot.txt describes. Each later version adds to that state, and has its own
// text. For a new version, -update adds a directory; the existing ones must not change.
const (
	snapshotDirs     = "testdata/snapshot-v%d"
	snapshotText     = "testdata/snapshot.txt"
	snapshotPairs    = "testdata/snapshot-pairs.txt"
	snapshotFamilies = "testdata/snapshot-families.txt"
	snapshotSegments = "testdata/snapshot-segments.txt"
)

// formatFSM returns a state machine with every type of sample and table, and two blocks, one of
// which has a delete.
func formatFSM(t *testing.T) (*FSM, *raftLog) {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(goldenSettings()))
	l.apply(t, goldenFresh().Encode())
	_, err := f.replicated.store.FlushOne()
	require.NoError(t, err)
	l.apply(t, goldenAppend().Encode())
	for i := range int64(20) {
		put(t, f, l, name("floats"), base+i*60_000, float64(i))
	}
	f.replicated.store.Freeze()
	for flushed := true; flushed; {
		flushed, err = f.replicated.store.FlushOne()
		require.NoError(t, err)
	}
	l.apply(t, entry.EncodeDelete(entry.Delete{
		ID: "delete-1", Selectors: selectMetric("floats"), Mint: base + 120_000,
		Maxt: base + 240_000,
	}))
	l.apply(t, entry.EncodeCutoff(base+1))
	put(t, f, l, name("floats"), base+20*60_000, math.Inf(1))
	return f, l
}

// stateText formats the logical state in the form of the files in testdata.
func stateText(t *testing.T, f *FSM) string {
	t.Helper()
	var sb strings.Builder
	index, term := f.Applied()
	tab := f.replicated.table.Load()
	fmt.Fprintf(&sb, "index %d term %d max_time %d cutoff %d drop_horizon %d next_id %d requests %v\n",
		index, term, f.MaxTime(), f.Cutoff(), f.replicated.storedTo, tab.NextID, f.replicated.requestIDs.order)
	// Older versions do not have these fields.
	settings := strings.Replace(fmt.Sprintf("%+v", f.Settings()), " ReplicaLabels: Bucket:false BucketRetention:0s}", "}", 1)
	settings = strings.Replace(settings, " WindowWidenedFrom:0s", "", 1)
	fmt.Fprintf(&sb, "settings %s\n", settings)
	all, _ := tab.Copy().List()
	for _, s := range all {
		fmt.Fprintf(&sb, "series %d %s last %d kind %d\n", s.ID, s.Labels, s.LastT, s.Kind)
	}
	for _, x := range tab.Copy().Pairs() {
		fmt.Fprintf(&sb, "pair %+v\n", x)
	}
	for _, x := range f.Replicas() {
		fmt.Fprintf(&sb, "sender %+v\n", x)
	}
	for _, x := range f.replicated.exemplars.Copy() {
		fmt.Fprintf(&sb, "exemplar %s %s\n", x.Series, exemplarText(x.Exemplar))
	}
	md := f.MetricMetadata()
	for _, family := range slices.Sorted(maps.Keys(md)) {
		fmt.Fprintf(&sb, "metadata %s %q\n", family, md[family])
	}
	sb.WriteString(dump(t, f))
	d := digestOf(t, f)
	// Nodes of different versions compare digests, so changing the algorithm requires a new kind of
	// entry.
	fmt.Fprintf(&sb, "digest %s tables %s of %d samples in %d series\n", d.Ranges[0].Hash, d.StateHash,
		d.Ranges[0].Samples, d.Ranges[0].Series)
	return sb.String()
}

func TestSnapshotFormats(t *testing.T) {
	f, _ := formatFSM(t)
	paired, l := formatFSM(t)
	sendAs(t, paired, l, name("paired"), "a1300 b1305 a1315 b1320") // Replica b is the standby.
	segmented, l := formatFSM(t)
	settings := segmented.Settings()
	settings.MinVersion = levelLabelSegments
	l.apply(t, entry.EncodeSettings(settings))
	// A forgotten series keeps its labels in the memtable file.
	put(t, segmented, l, name("forgotten"), base+20*60_000, 1)
	l.apply(t, entry.EncodeForget(entry.Forget{Before: math.MaxInt64, Metric: "forgotten"}))
	elected, l := formatFSM(t)
	settings.MinVersion = levelFamilies
	l.apply(t, entry.EncodeSettings(settings))
	// A failover, a partial scrape, and a series that only the standby sends.
	play(t, elected, l, steady(1200, 1230, "low,inf,total", "low,inf,total")+steady(1245, 1260, "", "low,inf,total")+
		"a1275:low,inf,sum b1283:low a1275:total=s")
	if *update {
		dir := fmt.Sprintf(snapshotDirs, snapshot.Version)
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
			require.NoError(t, os.CopyFS(dir, os.DirFS(persist(t, segmented))))
		}
	}
	texts := map[string]string{}
	for file, f := range map[string]*FSM{snapshotText: f, snapshotPairs: paired, snapshotFamilies: elected, snapshotSegments: segmented} {
		now := stateText(t, f) // Freezes the memtable.
		if *update {
			require.NoError(t, os.WriteFile(file, []byte(now), 0o666))
		}
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		texts[file] = string(text)
		require.Equal(t, texts[file], now, "the same log must produce the same state in every version")
	}
	for v := 1; v <= snapshot.Version; v++ {
		t.Run(fmt.Sprint("version ", v), func(t *testing.T) {
			want := texts[cmp.Or(map[int]string{4: snapshotPairs, 5: snapshotFamilies, 6: snapshotSegments}[v], snapshotText)]
			dir := t.TempDir() // Copy the snapshot, because hard links cannot cross file systems.
			require.NoError(t, os.CopyFS(dir, os.DirFS(fmt.Sprintf(snapshotDirs, v))))
			m, err := snapshot.ReadManifest(dir)
			require.NoError(t, err)
			require.EqualValues(t, v, m.Version)
			g := newFSM(t, dir)
			require.Equal(t, want, stateText(t, g))

			// The restored state machine can apply further entries and take a snapshot of its own.
			index, _ := g.Applied()
			r := g.Apply(index+1, 1, goldenAppend().Encode())
			require.Empty(t, r.Err)
			g.Publish(index+1, 1)
			own := persist(t, g)
			require.Equal(t, stateText(t, g), stateText(t, newFSM(t, own)))

			// After a full stop, either side of a catch-up may still have the old snapshot.
			fromOld, _ := catchUp(t, dir, nil)
			require.Equal(t, want, stateText(t, newFSM(t, fromOld)))
			if v > 1 { // Version 1 lacks the positions of blocks.
				ontoOld, _ := catchUp(t, own, openBase(t, dir))
				require.Equal(t, stateText(t, g), stateText(t, newFSM(t, ontoOld)))
			}
		})
	}
}
