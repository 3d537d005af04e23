// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/families"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	minute       = int64(60_000)
	numSeries    = 24
	twinInterval = 4 * minute
)

// twinModel is a simple, map-based reference implementation of the state machine.
type twinModel struct {
	lastT         map[int]int64
	table         map[int]*modelSeries
	nextID        uint64
	storedTo      int64          // See replicatedState.storedTo.
	ids           map[int]uint64 // The proposer's view of the series IDs, which may include dropped ones.
	maxT          int64
	cutoff        int64
	retention     expiry.State
	expiredTo     int64  // The highest cutoff that was later lowered.
	forgottenTo   int64  // See FSM.forgottenTo.
	lastImport    uint64 // Log index of the latest import.
	erasedDeletes uint64 // See kv.ErasedDeletes.
	settings      entry.Settings
	exemplars     []modelExemplar // Oldest first.
	// Metadata written since youngSince, and in the period before.
	young, old map[string][]metadata.Metadata
	youngSince int64
	shipped    map[string]uint64
	values     map[string][]byte
	events     map[string]int
	imported   map[[2]int64]bool // Series and timestamps of imported samples.
	senders    dedup.Senders
	written    map[[2]int64]bool // Series and timestamps stored by the current entry.
	targets    map[uint64]*modelTarget

	// These fields describe the current entry. See beginAppend.
	repeated   bool     // The target already has a scrape with this time.
	unended    []uint64 // The series that still need a marker, because theirs has the time of a sample.
	slot       entry.ScrapeSlot
	scrape     *modelTarget
	storesLone bool
	lone       map[int]int64 // The times of the stale markers that have created their series.

	// mu protects the fields below, which watchers read.
	mu      sync.RWMutex
	index   int64 // Index of the entry that is being applied.
	samples map[int]map[int64]string
	history map[int]map[int64][]sampleVersion
}

// modelSeries is a row of the series table.
type modelSeries struct {
	pair  dedup.Pair
	id    uint64
	lastT int64
	owner string
}

// sampleVersion is a value of a sample, which existed in the range of log indexes [from, to).
type sampleVersion struct {
	text     string
	from, to int64
}

type modelExemplar struct {
	series int
	exemplar.Exemplar
}

func newModel() *twinModel {
	m := &twinModel{
		samples: map[int]map[int64]string{}, history: map[int]map[int64][]sampleVersion{}, lastT: map[int]int64{},
		table: map[int]*modelSeries{},
		ids:   map[int]uint64{}, nextID: 1, storedTo: storage.NoTime, maxT: storage.NoTime, cutoff: storage.NoTime, expiredTo: storage.NoTime,
		young: map[string][]metadata.Metadata{}, old: map[string][]metadata.Metadata{}, youngSince: storage.NoTime,
		shipped: map[string]uint64{}, values: map[string][]byte{}, imported: map[[2]int64]bool{},
	}
	m.forgottenTo, m.targets = storage.NoTime, map[uint64]*modelTarget{}
	m.senders.Reset(nil, 0)
	return m
}

// next applies change to the model, on behalf of the entry that w is about to apply.
func (m *twinModel) next(w *twin, change func(*twinModel)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index = int64(len(w.log) + 1)
	change(m)
	m.updateVisibility()
}

func seriesLabels(i int) labels.Labels {
	return labels.FromStrings(model.MetricNameLabel, fmt.Sprintf("m%d", i%4), "g", fmt.Sprint(i%3), "i", fmt.Sprint(i))
}

func seriesNumber(ls labels.Labels) int {
	n, _ := strconv.Atoi(ls.Get("i"))
	return n
}

func refOf(id uint64) chunks.HeadSeriesRef { return chunks.HeadSeriesRef(id) }

func refSeries(pos int, ls labels.Labels) record.RefSeries {
	return record.RefSeries{Ref: chunks.HeadSeriesRef(pos), Labels: ls}
}

// append applies an append entry and returns the expected rejections.
func (m *twinModel) append(e *entry.Append) (out []Rejection) {
	type pending struct {
		pos    uint32
		series int
		x      storage.Sample
	}
	var all []pending
	for ref, x := range e.Known.All() {
		all = append(all, pending{uint32(len(all)), m.seriesOf(e, true, ref), x})
	}
	for ref, x := range e.Fresh.All() {
		all = append(all, pending{uint32(len(all)), m.seriesOf(e, false, ref), x})
	}
	types := map[seriestable.Kind]bool{}
	for _, p := range all {
		types[kindOf(p.x)] = true
	}
	if len(types) > 1 { // Mixed sample types are applied in order of time.
		slices.SortStableFunc(all, func(a, b pending) int { return int(a.x.T - b.x.T) })
	}
	m.written = map[[2]int64]bool{}
	m.beginAppend(e)
	var samples []genSample
	by := dedup.Sender{}
	if newest := storage.NoTime; e.Replica != "" {
		for _, p := range all {
			newest = max(newest, p.x.T)
		}
		by = m.senders.Observe(e.Replica, newest)
	}
	for _, p := range all {
		samples = append(samples, genSample{series: p.series, sample: p.x})
		if m.scrape != nil && p.x.IsStale() && !m.isMarkerDue(p.series, p.x.T) {
			m.events["stale marker of a scrape skipped"]++
			continue
		}
		if by.Replica != 0 && m.deduplicate(p.series, p.x, e.Claim.Owner, by) {
			m.events["sample deduplicated"]++
			continue
		}
		if r := m.addSample(p.series, p.x, e.Claim.Owner, by.Replica); r != Accepted {
			out = append(out, Rejection{p.pos, r})
		}
	}
	slices.SortFunc(out, func(a, b Rejection) int { return int(a.Pos) - int(b.Pos) })
	for _, x := range e.Known.Exemplars {
		m.addExemplar(m.seriesOf(e, true, x.Ref), x)
	}
	for _, x := range e.Fresh.Exemplars {
		m.addExemplar(m.seriesOf(e, false, x.Ref), x)
	}
	m.finishAppend(samples)
	for _, x := range e.Metadata {
		m.addMetadata(x)
	}
	for key, v := range e.Claim.Values {
		if v == nil {
			delete(m.values, key)
		} else {
			m.values[key] = v
		}
	}
	return out
}

// seriesOf returns the number of the series that ref refers to, or -1 if its ID is not in the
// table.
func (m *twinModel) seriesOf(e *entry.Append, known bool, ref chunks.HeadSeriesRef) int {
	if !known {
		return seriesNumber(e.Series[ref].Labels)
	}
	for i, s := range m.table {
		if s.id == uint64(ref) {
			return i
		}
	}
	return -1
}

func (m *twinModel) minValidTime() int64 {
	if m.maxT == storage.NoTime {
		return m.cutoff
	}
	return max(m.cutoff, m.maxT-max(m.settings.OutOfOrderWindow.Milliseconds(), 60*minute))
}

// deduplicate reports whether a sample from an HA replica is dropped. See dedup.Pair.
func (m *twinModel) deduplicate(s int, x storage.Sample, owner string, by dedup.Sender) bool {
	if m.coveredByStored(s, x.T) {
		return true
	}
	row := m.table[s]
	if row == nil {
		return false
	}
	before := row.pair.Holder
	v := row.pair.Next(x, false, by, row.lastT)
	m.senders.MoveSeries(before, row.pair.Holder)
	if b := v.Bridge; b != nil && b.T >= m.minValidTime() {
		if _, there := m.samples[s][b.T]; !there && !m.discards(s, b.T) {
			m.store(s, b.Sample, owner, b.By)
			m.events["gap filled by a standby sample"]++
		}
	}
	if v.Hole > 0 {
		before, after := storage.NoTime, int64(math.MaxInt64)
		for t, old := range m.samples[s] {
			switch {
			case t != x.T && stripStart(old) == "stale":
			case m.written[[2]int64{int64(s), t}]: // Not committed yet, so invisible to the lookup.
			case t < x.T:
				before = max(before, t)
			default:
				after = min(after, t)
			}
		}
		v.Twin = !dedup.FillsGap(x.T, v.Hole, before, after)
	}
	return v.Twin
}

func (m *twinModel) addSample(s int, x storage.Sample, owner string, by dedup.Replica) Reason {
	last, ok := m.lastT[s]
	switch old, found := m.samples[s][x.T]; {
	case x.T < m.minValidTime():
		return TooOld
	case m.discards(s, x.T):
		m.events["expired sample written"]++
		return Accepted
	case found && stripStart(old) == valueText(x):
		if old != valueAndStartText(x) {
			m.events["retry with another start timestamp"]++
		}
		return Accepted
	case found:
		if m.imported[[2]int64{int64(s), x.T}] {
			m.events["write rejected because of an imported sample"]++
		}
		return Duplicate
	case ok && x.T <= last && m.settings.OutOfOrderWindow == 0:
		return OutOfOrder
	case owner != "" && valueText(x) == "stale" && (m.table[s] == nil || m.table[s].owner != owner):
		m.events["stale marker of another owner rejected"]++
		return NotOwner
	case valueText(x) == "stale" && m.table[s] == nil && m.storesLone:
		m.lone[s] = x.T
	case valueText(x) == "stale" && m.table[s] == nil && m.settings.MinVersion >= levelEndedSeries:
		m.events["stale marker for an unknown series"]++
		return Accepted
	}
	m.store(s, x, owner, by)
	return Accepted
}

func (m *twinModel) store(s int, x storage.Sample, owner string, by dedup.Replica) {
	last, ok := m.lastT[s]
	if m.samples[s] == nil {
		m.samples[s], m.history[s] = map[int64]string{}, map[int64][]sampleVersion{}
	}
	m.samples[s][x.T], m.written[[2]int64{int64(s), x.T}] = valueAndStartText(x), true
	m.history[s][x.T] = append(m.history[s][x.T], sampleVersion{valueAndStartText(x), m.index, math.MaxInt64})
	if m.hasExpired(s, x.T) {
		m.remove(s, x.T)
	}
	if !ok || x.T > last {
		m.lastT[s] = x.T
	}
	m.maxT = max(m.maxT, x.T)
	row := m.table[s]
	if row == nil { // A series that was dropped earlier gets a new ID.
		if ok {
			m.events["dropped series written again"]++
		}
		row = &modelSeries{id: m.nextID, lastT: storage.NoTime}
		m.table[s] = row
		m.nextID++
	}
	if x.T <= row.lastT {
		delete(m.lone, s)
		return
	}
	before := row.pair.Holder
	if by == 0 {
		row.pair = dedup.Pair{}
	} else {
		row.pair.Stored(x, by, row.lastT)
	}
	m.senders.MoveSeries(before, row.pair.Holder)
	if row.lastT, row.owner = x.T, owner; valueText(x) == "stale" {
		row.owner = ""
	}
}

// drop removes a series from the table.
func (m *twinModel) drop(s int) {
	m.senders.MoveSeries(m.table[s].pair.Holder, 0)
	m.pruneTargets(m.table[s].id)
	delete(m.table, s)
}

func (m *twinModel) delete(d entry.Delete) {
	matches := func(s int) bool {
		return slices.ContainsFunc(d.Selectors, func(ms []*labels.Matcher) bool {
			return !slices.ContainsFunc(ms, func(x *labels.Matcher) bool { return !x.Matches(seriesLabels(s).Get(x.Name)) })
		})
	}
	for s, ts := range m.samples {
		if !matches(s) {
			continue
		}
		for t := range ts {
			if d.Mint <= t && t <= d.Maxt {
				m.remove(s, t)
			}
		}
	}
	m.exemplars = slices.DeleteFunc(m.exemplars, func(x modelExemplar) bool {
		deleted := m.settings.MinVersion >= levelErasure && d.Mint <= x.Ts && x.Ts <= d.Maxt && matches(x.series)
		if deleted {
			m.events["exemplar deleted"]++
		}
		return deleted
	})
	floor := m.minValidTime()
	for s, row := range m.table {
		if t := row.pair.Spare.T; row.pair.Spare.By != 0 && d.Mint <= t && t <= d.Maxt && matches(s) {
			row.pair.Spare = dedup.StandbySample{}
			m.events["standby sample deleted"]++
		}
		if m.settings.MinVersion >= levelEndedSeries && d.Mint <= floor && row.lastT <= d.Maxt && matches(s) {
			m.drop(s)
			delete(m.lastT, s)
			m.storedTo = max(m.storedTo, floor-1)
			m.events["series dropped by a delete"]++
		}
	}
}

func (m *twinModel) remove(s int, t int64) {
	if k := ([2]int64{int64(s), t}); m.imported[k] {
		m.events["imported sample deleted"]++
		delete(m.imported, k)
	}
	delete(m.samples[s], t)
	ls := m.history[s][t]
	ls[len(ls)-1].to = min(ls[len(ls)-1].to, m.index) // It may have been hidden earlier.
}

// retain removes the samples below the cutoff and, at older levels, drops idle series.
func (m *twinModel) retain(cutoff int64) {
	m.cutoff = max(m.cutoff, cutoff)
	for s, ts := range m.samples {
		for t := range ts {
			if t < m.cutoff {
				m.remove(s, t)
			}
		}
	}
	if m.youngSince == storage.NoTime {
		m.youngSince = m.maxT
	}
	if m.maxT != storage.NoTime && m.maxT-m.youngSince >= 60*minute {
		if len(m.old) > 0 {
			m.events["metadata expired"]++
		}
		m.youngSince, m.old, m.young = m.maxT, m.young, map[string][]metadata.Metadata{}
	}
	floor := m.minValidTime()
	for s, row := range m.table {
		if row.lastT < floor && m.settings.MinVersion < levelWholeBacklog {
			m.drop(s)
			m.storedTo = max(m.storedTo, floor-1)
			m.events["series dropped"]++
		}
	}
	m.senders.Forget(floor)
	m.pruneTargets(0)
}

// lowerCutoff changes no sample, because retain has removed the expired ones.
func (m *twinModel) lowerCutoff(t int64) {
	if t < m.cutoff {
		m.events["cutoff lowered"]++
		m.expiredTo, m.cutoff = max(m.expiredTo, m.cutoff), t
		// A dropped series' timestamps may become admissible again, and it then starts as a new
		// series.
		maps.DeleteFunc(m.lastT, func(s int, _ int64) bool { return m.table[s] == nil })
	}
}

// clockBack lowers the newest timestamps to t.
func (m *twinModel) clockBack(t int64) {
	m.storedTo = max(m.storedTo, m.maxT)
	if m.maxT > t {
		m.events["clocks set back"]++
	}
	m.maxT = min(m.maxT, t)
	for _, x := range m.targets {
		x.at, x.newest, x.previous = min(x.at, t), min(x.newest, t), min(x.previous, t)
	}
	if m.forgottenTo > t {
		m.setForgottenTo(t)
	}
	for s := range m.lastT {
		if m.lastT[s] = min(m.lastT[s], t); m.table[s] == nil {
			delete(m.lastT, s) // The series was dropped, and starts as a new one.
		}
	}
	for _, row := range m.table {
		row.lastT = min(row.lastT, t)
		row.pair.LowerTimes(t)
	}
	if m.cutoff != storage.NoTime && m.cutoff > t-60*minute {
		m.events["cutoff lowered by a clock correction"]++
		m.cutoff = t - 60*minute
	}
}

func (m *twinModel) applySettings(s entry.Settings) {
	if m.settings.ClusterID != "" {
		s.ClusterID = m.settings.ClusterID // The cluster ID never changes.
	}
	m.settings = s
	if m.maxT != storage.NoTime && m.minValidTime() <= m.storedTo {
		m.events["window widened after a drop"]++
	}
	m.exemplars = m.exemplars[max(0, len(m.exemplars)-int(s.MaxExemplars)):]
}

// addExemplar adds an exemplar by Prometheus's rules: it must be no duplicate, and must follow the
// newest exemplar of its series or lie within the out-of-order window.
func (m *twinModel) addExemplar(s int, r record.RefExemplar) {
	switch {
	case s < 0 || m.table[s] == nil && m.settings.MinVersion < levelLoneExemplars:
		m.events["exemplar of a dropped series"]++
		return
	case m.settings.MaxExemplars == 0 || len(r.Labels.Get("trace"))+len("trace") > exemplar.ExemplarMaxLabelSetLength:
		return
	}
	x := exemplar.Exemplar{Labels: r.Labels, Value: r.V, Ts: r.T, HasTs: true}
	var newest *exemplar.Exemplar
	for _, old := range m.exemplars {
		switch {
		case old.series != s:
		case old.Equals(x):
			return
		case newest == nil || old.Ts >= newest.Ts:
			newest = &old.Exemplar
		}
	}
	if newest != nil && compareExemplars(x, *newest) < 0 {
		age := newest.Ts - x.Ts
		hasWindow := m.settings.MinVersion >= levelExemplarWindow
		if !hasWindow || age == 0 || age >= m.settings.OutOfOrderWindow.Milliseconds() {
			return
		}
		m.events["exemplar out of order"]++
	}
	m.exemplars = append(m.exemplars, modelExemplar{s, x})
	m.exemplars = m.exemplars[max(0, len(m.exemplars)-int(m.settings.MaxExemplars)):]
}

func compareExemplars(a, b exemplar.Exemplar) int {
	return cmp.Or(cmp.Compare(a.Ts, b.Ts), cmp.Compare(a.Value, b.Value), cmp.Compare(a.Labels.Hash(), b.Labels.Hash()))
}

func (m *twinModel) addMetadata(x entry.Metadata) {
	if l := m.young[x.Family]; !slices.Contains(l, x.Metadata) && len(l) < families.MaxPerFamily {
		m.young[x.Family] = append(slices.Clone(l), x.Metadata)
	}
}

// metadata returns the metadata of each family, newest last.
func (m *twinModel) metadata() map[string][]metadata.Metadata {
	out := map[string][]metadata.Metadata{}
	for family, l := range m.old {
		for _, x := range l {
			if !slices.Contains(m.young[family], x) {
				out[family] = append(out[family], x)
			}
		}
	}
	for family, l := range m.young {
		out[family] = append(out[family], l...)
	}
	return out
}

func (m *twinModel) applyShipped(s entry.Shipped) {
	for _, name := range s.Forget {
		delete(m.shipped, name)
	}
	for name, i := range s.Positions {
		m.shipped[name] = max(m.shipped[name], i)
	}
}

// learnIDs and forgetDroppedIDs maintain the proposer's copy of the series table.
func (m *twinModel) learnIDs() {
	for i, s := range m.table {
		m.ids[i] = s.id
	}
}

func (m *twinModel) forgetDroppedIDs() {
	for i := range m.ids {
		if m.table[i] == nil {
			delete(m.ids, i)
		}
	}
}

func (m *twinModel) exemplarDump() string {
	lines := map[int]string{}
	sorted := slices.Clone(m.exemplars)
	slices.SortFunc(sorted, func(a, b modelExemplar) int { return compareExemplars(a.Exemplar, b.Exemplar) })
	for _, x := range sorted {
		if lines[x.series] == "" {
			lines[x.series] = seriesLabels(x.series).String()
		}
		lines[x.series] += " " + exemplarText(x.Exemplar)
	}
	return strings.Join(slices.Sorted(maps.Values(lines)), "\n")
}

func (m *twinModel) tableDump() string {
	var rows []string
	for i, s := range m.table {
		rows = append(rows, fmt.Sprintf("%06d %d %s %s", s.id, s.lastT, seriesLabels(i), s.owner))
	}
	known, _ := m.senders.List()
	for _, r := range known {
		rows = append(rows, fmt.Sprint("replica ", r))
	}
	slices.Sort(rows)
	return fmt.Sprintf("next %d, stored up to %d\n%s", m.nextID, m.storedTo, strings.Join(rows, "\n"))
}

func (m *twinModel) dump(mint, maxt int64) string {
	var sb strings.Builder
	ids := slices.SortedFunc(maps.Keys(m.samples), func(a, b int) int { return labels.Compare(seriesLabels(a), seriesLabels(b)) })
	for _, s := range ids {
		line := ""
		for _, t := range slices.Sorted(maps.Keys(m.samples[s])) {
			if t >= mint && t <= maxt && !m.isHidden(s, t) {
				line += fmt.Sprintf(" %d=%s", t, m.samples[s][t])
			}
		}
		if line != "" {
			fmt.Fprintf(&sb, "%s:%s\n", seriesLabels(s), line)
		}
	}
	return sb.String()
}

func (m *twinModel) labels(mint, maxt int64, name string) (names, values []string) {
	n, v := map[string]bool{}, map[string]bool{}
	for s, ts := range m.samples {
		for t := range ts {
			if t >= mint && t <= maxt && !m.isHidden(s, t) {
				v[seriesLabels(s).Get(name)] = true
				seriesLabels(s).Range(func(l labels.Label) { n[l.Name] = true })
			}
		}
	}
	return slices.Sorted(maps.Keys(n)), slices.Sorted(maps.Keys(v))
}

// series returns the label "i" of each matching series that has samples.
func (m *twinModel) series(mint, maxt int64, x *labels.Matcher) (out []string) {
	for s, ts := range m.samples {
		for t := range ts {
			if t >= mint && t <= maxt && !m.isHidden(s, t) && x.Matches(seriesLabels(s).Get(x.Name)) {
				out = append(out, seriesLabels(s).Get("i"))
				break
			}
		}
	}
	slices.Sort(out)
	return out
}

// valueText formats the value of a sample, omitting details that depend on the storage layout.
func valueText(x storage.Sample) string {
	hint := func(h histogram.CounterResetHint) string {
		if h == histogram.GaugeType {
			return "gauge"
		}
		return ""
	}
	switch {
	case x.IsStale():
		return "stale"
	case x.H != nil:
		return "I" + hint(x.H.CounterResetHint) + x.H.Copy().Compact(0).String()
	case x.FH != nil:
		return "F" + hint(x.FH.CounterResetHint) + x.FH.Copy().Compact(0).String()
	default:
		return fmt.Sprintf("%x", math.Float64bits(x.V))
	}
}

// valueAndStartText is valueText followed by the start timestamp, which stripStart removes again.
func valueAndStartText(x storage.Sample) string {
	if x.ST == 0 {
		return valueText(x)
	}
	return fmt.Sprint(valueText(x), "@", x.ST)
}

func stripStart(text string) string {
	value, _, _ := strings.Cut(text, "@")
	return value
}

func exemplarText(e exemplar.Exemplar) string { return fmt.Sprint(e.Labels, e.Ts, e.Value) }
