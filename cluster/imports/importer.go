// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package imports brings whole blocks into the state. Their files travel beside the log: the node that is given them checks
// them, the other members fetch them from it (fetch.go), and when enough have them on disk, one entry that
// lists the files makes all members install them, at one index. A member that has not got them by then, because it was
// down or replays its log, fetches them from any other before it goes on; so each keeps the files for as long as its
// log may hold the entry (ensure.go). They cost no room meanwhile, for the installed blocks are links to them.
//
//	<Dir>/imports/<id>/<ULID>/...   the blocks
//	<Dir>/imports/<id>/list         all files are here and on disk: the import as JSON
//	<Dir>/imports/<id>/index        index of the entry, soon after it is applied
//	<Dir>/imports/<id>.upload/      what comes in; removed at the next start
package imports

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/identity"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// proposeTimeout bounds the wait until an import is in the log.
const proposeTimeout = 10 * time.Second

var (
	// ErrBusy: this node takes one import at a time.
	ErrBusy = errors.New("another import is under way on this node")
	// ErrRefused: what was sent cannot be imported.
	ErrRefused = errors.New("import refused")
)

// Report tells what an import did.
type Report struct {
	Index   uint64  `json:"index"` // log index at which it became visible
	Blocks  []Block `json:"blocks"`
	Samples uint64  `json:"samples"` // in all blocks, without the expired ones
	// Expired is the number of samples that were left out because they are older than the retention.
	Expired uint64 `json:"expired,omitempty"`
	// Duplicates of them had no effect: there was a sample of that series at that time.
	Duplicates int64 `json:"duplicates"`
	// Warnings tell what of the blocks was left out.
	Warnings []string `json:"warnings,omitempty"`
}

// Block is one of the blocks, as this cluster names it.
type Block struct {
	ULID    string `json:"ulid"`
	MinTime int64  `json:"min_time"`
	MaxTime int64  `json:"max_time"` // exclusive
	Series  uint64 `json:"series"`
	Samples uint64 `json:"samples"`
}

// Importer looks after the imports of a node. It implements fsm.ImportFiles. Goroutine-safe.
type Importer struct {
	*store
	cluster *cluster.Node
	fsm     *fsm.FSM
	old     func(ctx context.Context, dir string, before int64) error // see KeepOld
	taking  sync.Mutex                                                // held by the import that this node was given
	own     atomic.Value                                              // its id, "" when there is none

	fetched prometheus.Counter
	waiting prometheus.Gauge

	mu      sync.Mutex           // protects the following
	fetches map[string]*fetch    // by import id
	indexes map[string]uint64    // of imports that this process has applied
	used    map[string]time.Time // when an import's directory was last asked for, or first seen
}

// New registers with a cluster that has not started yet.
func New(dataDir string, n *cluster.Node, f *fsm.FSM, logger *slog.Logger, reg prometheus.Registerer) (*Importer, error) {
	metrics := promauto.With(reg)
	m := &Importer{
		store: newStore(dataDir, logger), cluster: n, fsm: f,
		fetched: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_raft_import_fetched_bytes_total", Help: "Bytes of imported blocks fetched from other nodes.",
		}),
		waiting: metrics.NewGauge(prometheus.GaugeOpts{
			Name: "deucalion_raft_import_waiting", Help: "1 while this node applies nothing because the blocks of an import are not here or cannot be read.",
		}),
		fetches: make(map[string]*fetch), indexes: make(map[string]uint64), used: make(map[string]time.Time),
	}
	if err := os.MkdirAll(m.dir, 0o755); err != nil {
		return nil, err
	}
	left, err := filepath.Glob(filepath.Join(m.dir, "*"+uploadSuffix))
	for _, dir := range left {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	f.SetImportFiles(m)
	n.ServeFiles(kind, m.files())
	n.CheckEntries(m.check)
	wire.HandleLater(n.Calls(), callFetch, m.handleFetch)
	n.Go(m.tidy)
	return m, err
}

// touch keeps an import from being tidied away.
func (m *Importer) touch(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used[id] = time.Now()
}

// Import takes the blocks in a tar, makes sure that all live members have them, and adds their samples at one log
// index; where there is a sample already, that one stays. It works on any node and returns when all live members answer
// with them. With a context that cluster.TermOf knows, it has no effect after that term. Errors: ErrRefused, ErrBusy, cluster.ErrLevel, ErrDiskFull, ErrClockOff, those of Propose; and after the entry was
// committed those of AwaitAll, with the report.
func (m *Importer) Import(ctx context.Context, tarball io.Reader) (*Report, error) {
	return m.run(ctx, source{bring: func(ctx context.Context, dir string) (int, error) { return m.unpack(ctx, dir, tarball) }})
}

// ImportBlocks is Import for blocks that a server on this machine has made. It follows symbolic
// links, hard-links the files where it can and copies them otherwise. The originals do not change.
func (m *Importer) ImportBlocks(ctx context.Context, dirs ...string) (*Report, error) {
	return m.run(ctx, m.localBlocks(dirs))
}

func (m *Importer) run(ctx context.Context, from source) (*Report, error) {
	if err := m.cluster.LevelReached(entry.EncodeImport(entry.Import{})); err != nil {
		return nil, err
	}
	if !m.taking.TryLock() {
		return nil, ErrBusy
	}
	defer m.taking.Unlock()
	x := entry.Import{ID: identity.Random(8), Term: cluster.TermOf(ctx)}
	m.own.Store(x.ID)
	defer m.own.Store("")
	before, err := m.oldBefore(ctx)
	if err != nil {
		return nil, err
	}
	report, installs, err := m.take(ctx, &x, from, before)
	if err == nil && len(x.Blocks) == 0 { // all is old
		if report.Index, err = m.catchUp(ctx); err == nil {
			_, err = m.cluster.AwaitAll(ctx, report.Index, "")
		}
		return report, err
	}
	if err == nil {
		err = m.spread(ctx, x)
	}
	if err != nil {
		m.drop(x.ID)
		return nil, err
	}
	m.lookAhead(ctx, x)
	pctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	res, err := m.cluster.Propose(pctx, entry.EncodeImport(x))
	if err != nil {
		return nil, err // it may be in the log, so the files stay
	}
	if res.Late {
		m.drop(x.ID)
		return nil, fsm.ErrTermOver
	}
	report.Index = res.Index
	_, err = m.cluster.AwaitAll(ctx, res.Index, "") // a node that is away does not go on without the blocks
	if err == nil {
		err = m.keepRest(ctx, x, before)
	}
	err = errors.Join(err, m.reportExpired(ctx, report, installs))
	if st, err := m.fsm.ImportOutcome(ctx, x.ID); err == nil {
		report.Duplicates = st.Refused
	}
	return report, err
}

// check sees to it that a leader has the files of an import that it proposes: a node without them waits.
func (m *Importer) check(ctx context.Context, b []byte) error {
	x, ok := entry.DecodeImport(b)
	if !ok {
		return nil
	}
	if here, err := m.here(x); err != nil || here {
		return err
	}
	err := m.fetchHere(ctx, x)
	if errors.Is(err, wire.ErrGone) {
		return fmt.Errorf("%w: %w", cluster.ErrBadEntry, err)
	}
	return err
}
