// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package ship keeps the history in the object storage. The leader does it, and lists in the replicated state which blocks count, see package catalog.
//
//   - It puts each range of two hours there, in the order of time, once the log takes no more samples of that time.
//   - It writes one block of each finished window of two days, and writes blocks anew that deletes and imports have changed.
//   - It marks what was replaced or has expired, and deletes it later: others, such as Thanos, may have an older list.
//
// A block is written from the samples alone, and its name follows from them. So a leader that takes over in the middle of an upload makes the same block under the
// same name.
package ship

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/cold"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/storage/plan"
)

const (
	// positionKey is where the end of the last shipped range is in the replicated state, in milliseconds.
	positionKey = "ship/until"
	lookEvery   = time.Second
	tryAgain    = 15 * time.Second
)

// ErrNoLabels: blocks without external labels cannot be told from those of other clusters.
var ErrNoLabels = errors.New("external_labels in the configuration file must name this cluster, or its blocks cannot be told from others in the object storage")

// Options configure a Shipper. All fields must be given.
type Options struct {
	Open       func() (objstore.Bucket, error) // see bucket.Open
	Cluster    *cluster.Node
	FSM        *fsm.FSM
	Appendable *appender.Appendable // takes the notes
	Labels     func() labels.Labels // external labels in force
	// FileLabels are those of this node's configuration file.
	FileLabels func() labels.Labels
	// Incomplete tells why history is still being brought in; nil when it is whole.
	Incomplete func(term context.Context) error
	// Samples are what queries are answered from.
	Samples *cold.Samples
	// Retention is how long the object storage keeps history; 0: for ever.
	Retention  time.Duration
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// shipper looks after the object storage while this node leads.
type shipper struct {
	opts     Options
	bucket   objstore.Bucket // nil until it could be opened
	compared time.Time       // when the list was last compared with the bucket, in this term
	known    map[ulid.ULID]*bucket.Meta
	settled  map[[2]int64]uint64 // ranges, and a log index up to which nothing has to be written anew of them
	found    found

	failures, foreign prometheus.Counter
	missing           prometheus.Gauge
}

// Start begins, and ends with the cluster's node. An error tells of a wrong configuration; an object storage that is out of reach is none.
func Start(o Options) error {
	metrics := promauto.With(o.Registerer)
	counter := func(name, help string) prometheus.Counter {
		return metrics.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	s := &shipper{
		opts: o, known: map[ulid.ULID]*bucket.Meta{}, settled: map[[2]int64]uint64{},
		failures: counter("deucalion_ship_failures_total", "Failed attempts to bring the object storage up to date."),
		foreign:  counter("deucalion_ship_foreign_changes_total", "Blocks of this cluster in the object storage that something else has joined or was about to delete. Thanos Compact must not run beside this cluster."),
		missing: metrics.NewGauge(prometheus.GaugeOpts{
			Name: "deucalion_ship_missing_blocks", Help: "Blocks that should be in the object storage and are not, as far as this node has looked while it led.",
		}),
	}
	gauge := func(name, help string, value func() float64) {
		metrics.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}
	gauge("deucalion_ship_until_timestamp_seconds", "Up to here history is in object storage. 0 if nothing is.", func() float64 { return float64(Until(o.FSM)) / 1000 })
	gauge("deucalion_ship_local_timestamp_seconds", "From here on the nodes have all samples themselves; before it the object storage may have more. +Inf if nothing is known to be whole here.", func() float64 {
		c, err := catalog.Of(o.FSM)
		if err != nil || c.Kept == math.MaxInt64 {
			return math.Inf(1)
		}
		return float64(c.Kept) / 1000
	})
	gauge("deucalion_ship_pending_changes", "Deletes and imports that are not in the object storage yet. Answers know of them.",
		func() float64 { return float64(len(o.FSM.Values(fsm.HistoryChange))) })
	var away net.Error
	if err := s.open(); err != nil && !errors.As(err, &away) {
		return err
	}
	o.Cluster.Show("history", s.status)
	o.Cluster.WhileLeading(s.lead)
	return nil
}

func (s *shipper) open() error {
	if s.bucket != nil {
		return nil
	}
	b, err := s.opts.Open()
	if err == nil {
		s.bucket = bucket.Patient{Bucket: objstore.WrapWithMetrics(b, s.opts.Registerer, b.Name())}
	}
	return err
}

// Until is the end of what is shipped, in milliseconds, 0 before the first range.
func Until(f *fsm.FSM) int64 {
	until, _ := strconv.ParseInt(string(f.Value(positionKey)), 10, 64) // move has written it
	return until
}

func (s *shipper) lead(term context.Context) {
	s.compared = time.Time{}
	s.missing.Set(0)
	for term.Err() == nil {
		more, err := s.step(term)
		s.found.tried(err)
		switch {
		case err != nil && term.Err() == nil && !errors.Is(err, errChanged):
			s.failures.Inc()
			s.opts.Logger.Warn("Cannot bring the object storage up to date, trying again", "err", err, "wait", tryAgain)
			cluster.Sleep(term, tryAgain)
		case !more:
			cluster.Sleep(term, lookEvery)
		}
	}
}

// step does one thing. more tells that there may be another one.
func (s *shipper) step(term context.Context) (more bool, err error) {
	if s.opts.Labels().IsEmpty() {
		return false, ErrNoLabels
	}
	if err := s.open(); err != nil {
		return false, err
	}
	if s.opts.FSM.Settings().MinVersion < entry.LevelHistory {
		return false, nil // deletes would not be noted: some nodes still have to be upgraded
	}
	if s.opts.FSM.Value(fsm.HistoryBlocks) == nil {
		// From now on changes are noted. If the cluster is put back to this state, it must not go on behind what it ships from now on.
		values := catalog.Catalog{}.Values(nil)
		values[positionKey] = number(Until(s.opts.FSM))
		return true, s.note(term, values)
	}
	if err := s.opts.Incomplete(term); err != nil {
		s.opts.Logger.Debug("History is not shipped yet", "reason", err)
		return false, nil
	}
	oldest, err := s.opts.FSM.StartTime()
	if err != nil {
		return false, err
	}
	if oldest < math.MaxInt64 && s.opts.FSM.Value(fsm.HistoryKept) == nil {
		return true, s.note(term, map[string][]byte{fsm.HistoryKept: number(oldest)})
	}
	if time.Since(s.compared) > compareEvery { // also before the first range: others may have filled the bucket
		if err := s.compare(term); err != nil {
			return false, err
		}
		s.compared = time.Now()
		s.looked()
	}
	if more, err := s.next(term, oldest); more || err != nil {
		return more, err
	}
	return s.renew(term)
}

// next ships one range of two hours. more is false if there is none yet.
func (s *shipper) next(term context.Context, oldest int64) (more bool, err error) {
	c, err := catalog.Of(s.opts.FSM)
	if err != nil {
		return false, err
	}
	from := Until(s.opts.FSM)
	decided := s.opts.FSM.Decided()
	if oldest >= decided {
		return false, nil
	}
	// The clocks were ahead, or the cluster was put back to an earlier state: these ranges come again.
	if end := plan.Window(decided, plan.Partition) * plan.Partition; from > end {
		return true, s.move(term, end)
	}
	if first := plan.Window(oldest, plan.Partition) * plan.Partition; from < first {
		if lost := max(from, c.First); s.opts.FSM.Cutoff() > lost {
			if err := s.move(term, first); err != nil { // first, or it would be counted again
				return false, err
			}
			cutoff := s.opts.FSM.Cutoff()
			s.opts.Logger.Error("History was dropped before it got into the object storage", "from", time.UnixMilli(lost).UTC(), "to", time.UnixMilli(cutoff).UTC())
			return true, nil
		}
		from = first
	}
	to := from + plan.Partition
	if to > decided {
		return false, nil
	}
	values := map[string][]byte{positionKey: number(to)}
	b, err := s.write(term, span{from: from, to: to})
	if err != nil {
		return false, err
	}
	if b != nil {
		maps.Copy(values, c.Values(append(c.Blocks, *b)))
	}
	return true, s.note(term, values)
}

// errChanged: samples have changed while they were written.
var errChanged = errors.New("samples have changed meanwhile")

// write puts what counts of a range into the bucket, as a block that replaces those of the range. It returns nil if there are no samples.
func (s *shipper) write(ctx context.Context, x span) (_ *catalog.Block, err error) {
	defer func() {
		if err != nil && !errors.Is(err, errChanged) {
			err = fmt.Errorf("range from %s: %w", time.UnixMilli(x.from).UTC().Format(time.RFC3339), err)
		}
	}()
	c, err := catalog.Of(s.opts.FSM)
	if err != nil {
		return nil, err
	}
	origin := originOf(s.opts.FSM) // before the samples are read
	write, near := s.opts.FSM.WriteBlock, true
	if x.from < c.Kept && len(x.blocks) > 0 {
		write, near = s.opts.Samples.WriteBlock, false
	}
	dir, m, err := write(ctx, tsdb.BlockMeta{MinTime: x.from, MaxTime: x.to})
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err != nil {
		return nil, err
	}
	before := c
	if c, err = catalog.Of(s.opts.FSM); err != nil {
		return nil, err
	}
	if near && c.Cutoff > before.Cutoff && c.Cutoff > x.from { // the nodes have dropped some of the samples
		return nil, errChanged
	}
	for _, change := range c.Changes { // a part of an import is there, and a delete before it would hide that
		if change.Index > origin.Index && len(change.Selectors) == 0 && change.Mint < x.to && x.from <= change.Maxt {
			return nil, errChanged
		}
	}
	if m.Stats.NumSamples == 0 {
		return nil, nil
	}
	var replaces []*bucket.Meta
	for _, b := range x.blocks {
		old := s.known[b.ULID]
		if old == nil {
			if old, err = bucket.ReadMeta(ctx, s.bucket, b.ULID); err != nil {
				return nil, err
			}
		}
		if old != nil {
			replaces = append(replaces, old)
		}
	}
	put, err := upload(ctx, s.bucket, dir, m, s.opts.Labels(), origin, replaces...)
	if err != nil {
		return nil, err
	}
	s.opts.Logger.Info("Put a range of history into the object storage", "block", put.ULID, "from", time.UnixMilli(x.from).UTC(), "to", time.UnixMilli(x.to).UTC(),
		"samples", m.Stats.NumSamples, "instead_of", len(x.blocks))
	return put, nil
}

// upload puts a block in dir into the bucket, and returns it as it is to be listed.
func upload(ctx context.Context, b objstore.Bucket, dir string, m tsdb.BlockMeta, external labels.Labels, from bucket.Origin, replaces ...*bucket.Meta) (*catalog.Block, error) {
	meta := bucket.Meta{BlockMeta: m, Thanos: bucket.Thanos{Labels: external.Map()}}
	meta.Thanos.Extensions.Origin = &from
	put, err := bucket.Upload(ctx, b, dir, meta, m.MaxTime, replaces...)
	if err != nil {
		return nil, err
	}
	sizes, err := put.Sizes(ctx, b)
	return &catalog.Block{ULID: put.ULID, MinTime: m.MinTime, MaxTime: m.MaxTime, Index: from.Index, Imported: from.Imported, Sizes: sizes}, err
}

// originOf is the state as it is now.
func originOf(f *fsm.FSM) (o bucket.Origin) {
	o.Cluster = f.Settings().ClusterID
	o.Index, _ = f.Applied()
	for _, t := range f.Terms() {
		if t.Index <= o.Index {
			o.Terms = append(o.Terms, t)
		}
	}
	return o
}

// move notes that all before to is shipped, unless another leader does the work now.
func (s *shipper) move(term context.Context, to int64) error {
	return s.note(term, map[string][]byte{positionKey: number(to)})
}

func (s *shipper) note(term context.Context, values map[string][]byte) error {
	claim := entry.Claim{Term: cluster.TermOf(term), Values: values}
	if err := s.opts.Appendable.AppenderV2(appender.WithClaim(term, claim)).Commit(); err != nil {
		return fmt.Errorf("note what is in the object storage: %w", err)
	}
	return nil
}

func number(x int64) []byte { return strconv.AppendInt(nil, x, 10) }
