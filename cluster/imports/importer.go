// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package imports adds whole TSDB blocks to the replicated state, for example in a migration.
//
// Block data bypasses the Raft log. The node that receives the blocks validates them, and the other
// members fetch them from it (fetch.go). Once enough members have the files on disk, a single log
// entry that lists the files makes all members install them at the same index.
//
// A member that lacks the files when it applies the entry, for example because it was down, first
// fetches them from any other member. Each member therefore keeps the files for as long as its log
// may hold the entry (ensure.go). This takes no extra disk space while the installed blocks are
// hard links to the same files. Once they are replaced, the node truncates its log early and deletes
// the files (cluster/maintenance/reclaimer.go).
//
//	<Dir>/imports/<id>/<ULID>/...   the blocks
//	<Dir>/imports/<id>/list         the import as JSON, written once all files are durable
//	<Dir>/imports/<id>/index        the entry's log index, written soon after it is applied
//	<Dir>/imports/<id>.upload/      incoming data; removed at the next startup
//
// An import that may deduplicate waits for such imports on other nodes (turn.go). The duplicates of
// existing samples leave tombstones. An archive may be compressed with gzip.
package imports

import (
	"cmp"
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
	promstorage "github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// proposeTimeout is the time limit for committing an import's log entry.
const proposeTimeout = 10 * time.Second

var (
	// ErrBusy is returned when this node is already running an import.
	ErrBusy = errors.New("another import is in progress on this node")
	// ErrRejected is returned when the input cannot be imported.
	ErrRejected = errors.New("import rejected")
)

// Options control one import. The zero value selects the defaults.
type Options struct {
	// Dedup defaults to DedupAuto for Import, and to DedupNever for ImportBlocks.
	Dedup Dedup
	// Batch is set if the import is a part of a larger one.
	Batch *Batch
	// Waivers, if set, makes the import fail, before it stores anything, if it would cause any other
	// loss. Imports that the server starts itself have nobody to ask, so they only report their losses.
	Waivers *Waivers
	// Choice tells whether the retention is the default one.
	Choice Choice
	// DeletesApplied is set for old samples that nobody has asked to restore. The caller has applied
	// the deletes up to this log index to them. The import fails instead of undoing a later delete,
	// and the caller may then apply that one too and try again.
	DeletesApplied *uint64
	// Term is the fencing term. Unless it is 0, the import has no effect after that term.
	Term uint64
}

// Report describes the result of an import.
type Report struct {
	Index   uint64  `json:"index"` // Log index at which the import became visible.
	Blocks  []Block `json:"blocks"`
	Samples uint64  `json:"samples"` // Total over all blocks, excluding expired samples.
	// Expired is the number of samples that were left out because they are older than the
	// retention.
	Expired uint64 `json:"expired,omitempty"`
	// ExpiredByPolicy is the number of the Samples that the retention policy removes.
	ExpiredByPolicy uint64 `json:"expired_by_policy,omitempty"`
	// ExpectedCutoff is the time, in Unix milliseconds, before which a size limit has dropped or is
	// about to drop all samples, or 0.
	ExpectedCutoff int64 `json:"expected_cutoff,omitempty"`
	// Duplicates is the number of samples that were ignored because their series already had a
	// sample at that timestamp.
	Duplicates int64 `json:"duplicates"`
	// Conflicts is the number of the Samples that were ignored although their value differs from the
	// earlier one.
	Conflicts uint64 `json:"conflicts,omitempty"`
	// Deduplicated is the number of samples that were left out because the cluster already has
	// another HA replica's samples of that time. See Dedup.
	Deduplicated uint64 `json:"deduplicated,omitempty"`
	// Invalid is the number of histograms that were left out because a write would reject them.
	Invalid uint64 `json:"invalid,omitempty"`
	// Warnings describe data that was not imported.
	Warnings []string `json:"warnings,omitempty"`
}

// Block describes an imported block. ULID is the ID that this cluster assigned to it.
type Block struct {
	ULID    string `json:"ulid"`
	MinTime int64  `json:"min_time"`
	MaxTime int64  `json:"max_time"` // Exclusive.
	Series  uint64 `json:"series"`
	Samples uint64 `json:"samples"`
}

// Importer runs a node's imports and manages their files. It implements fsm.ImportFiles. Safe for
// concurrent use.
type Importer struct {
	*store
	cluster   *cluster.Node
	fsm       *fsm.FSM
	uploadOld func(context.Context, Upload) error // See SetBackfillUploader.
	stored    promstorage.Queryable               // See SetStored.
	preceding promstorage.Queryable               // See SetPreceding.
	claimed   atomic.Bool                         // See acquireTurn.
	// Held while this node runs an import.
	runMu     sync.Mutex
	runningID atomic.Value // ID of that import, or "".

	fetched prometheus.Counter
	waiting prometheus.Gauge

	mu       sync.Mutex             // Protects the fields below.
	fetches  map[string]*fetch      // Running downloads by import ID.
	applied  map[string]disk.Import // The applied imports by ID.
	lastUsed map[string]time.Time   // When each import was last used or first seen.
}

// New returns an Importer and registers it with n, which must not have been started yet.
func New(dataDir string, n *cluster.Node, f *fsm.FSM, logger *slog.Logger, reg prometheus.Registerer) (*Importer, error) {
	metrics := promauto.With(reg)
	m := &Importer{
		store: newStore(dataDir, logger), cluster: n, fsm: f, stored: f.ExactQueryable(), preceding: f.ExactQueryable(),
		fetched: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_raft_import_fetched_bytes_total", Help: "Total bytes of imported blocks fetched from other nodes.",
		}),
		waiting: metrics.NewGauge(prometheus.GaugeOpts{
			Name: "deucalion_raft_import_waiting", Help: "1 while this node cannot apply log entries because the blocks of an import are missing or unreadable.",
		}),
		fetches: make(map[string]*fetch), applied: make(map[string]disk.Import), lastUsed: make(map[string]time.Time),
	}
	if err := durable.MkdirAll(m.dir, 0o755); err != nil {
		return nil, err
	}
	left, err := filepath.Glob(filepath.Join(m.dir, "*"+uploadSuffix))
	for _, dir := range left {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	// The previous process may have been killed before it synced an import that is in the log.
	err = errors.Join(err, durable.SyncTree(m.dir), m.loadApplied())
	n.Maintenance.SetImports(appliedImports{m})
	f.SetImportFiles(m)
	n.Maintenance.ServeFiles(filesKind, m.files())
	n.Requests.CheckEntries(m.checkEntry)
	protocol.ImportFetchCall.Handle(n.RPC, m.handleFetch)
	protocol.ImportTurnCall.Handle(n.RPC, m.handleTurn)
	protocol.ImportAbortCall.Handle(n.RPC, m.handleAbort)
	protocol.ImportSupersededCall.Handle(n.RPC, m.handleSuperseded)
	n.Life.Go(m.cleanupLoop)
	return m, err
}

// touch marks an import as recently used, which postpones its cleanup.
func (m *Importer) touch(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastUsed[id] = time.Now()
}

// Import reads blocks from a tar archive, distributes them to all live members, and adds their
// samples at a single log index. Existing samples win over imported ones. It can be called on any
// node and returns once all live members serve the samples.
//
// An import may take any time, but fails if it makes no progress for progress.StallTimeout.
//
// It can fail with ErrRejected, ErrBusy, cluster.ErrDiskFull,
// cluster.ErrClockOff, or any error of Propose. After the entry is committed, errors of AwaitAll
// are returned together with the report. Samples for the bucket are stored before the entry, so they
// can remain after a failure. The error then says so.
func (m *Importer) Import(ctx context.Context, o Options, tarball io.Reader) (*Report, error) {
	stage := func(ctx context.Context, dir string) (int, error) { return m.unpack(ctx, dir, tarball) }
	o.Dedup = cmp.Or(o.Dedup, DedupAuto)
	return m.run(ctx, source{stage: stage}, o)
}

// ImportBlocks is like Import, for blocks that a server on this machine has written. It follows
// symbolic links, and hard-links the files where possible and copies them otherwise. The originals
// are not modified.
func (m *Importer) ImportBlocks(ctx context.Context, o Options, dirs ...string) (*Report, error) {
	o.Dedup = cmp.Or(o.Dedup, DedupNever)
	return m.run(ctx, m.localBlocks(dirs), o)
}

func (m *Importer) run(ctx context.Context, from source, o Options) (*Report, error) {
	if !m.runMu.TryLock() {
		return nil, ErrBusy
	}
	defer m.runMu.Unlock()
	ctx, stop := progress.Watch(ctx, progress.StallTimeout)
	defer stop()
	x := entry.Import{ID: gossip.RandomID(8), Term: o.Term}
	m.runningID.Store(x.ID)
	defer m.runningID.Store("")
	defer m.claimed.Store(false)
	before, err := m.uploadBoundary(ctx)
	if err != nil {
		return nil, err
	}
	defer m.drop(x.ID + uploadSuffix)
	job, err := m.prepareBlocks(ctx, &x, from, o, before)
	if err != nil {
		m.drop(x.ID)
		return nil, err
	}
	if err = job.transfer(ctx); err == nil {
		err = job.guardAgainstDeletes(ctx)
	}
	if err != nil {
		m.abort(x.ID)
		m.drop(x.ID)
		return nil, err
	}
	report := job.report
	if len(x.Blocks) == 0 { // All blocks are older than the cutoff, or redundant.
		if report.Index, err = m.catchUp(ctx); err == nil {
			_, err = m.cluster.Requests.AwaitAll(ctx, report.Index, "")
		}
		report.ExpectedCutoff = m.sizeCutoff()
		return report, job.explainPartial(err)
	}
	m.lookAhead(ctx, x)
	pctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	res, err := m.cluster.Requests.Propose(pctx, entry.EncodeImport(x))
	if err != nil {
		return nil, job.explainPartial(err) // The entry may still commit, so keep the files.
	}
	if res.Late {
		m.remove(x.ID)
		return nil, job.explainPartial(explainLate(x))
	}
	report.Index = res.Index
	// A node that is down fetches the blocks before it applies later entries.
	_, err = m.cluster.Requests.AwaitAll(ctx, res.Index, "")
	if err == nil {
		err = job.uploadRemainder(ctx, before)
	}
	err = errors.Join(err, job.reportExpired(ctx))
	if st, err := m.fsm.ImportOutcome(ctx, x.ID); err == nil {
		report.Duplicates += st.Refused
	}
	return report, err
}

// checkEntry ensures that the leader has the files of an import before it proposes the entry,
// because a node without the files blocks when it applies the entry.
func (m *Importer) checkEntry(ctx context.Context, b []byte) error {
	x, ok := entry.DecodeImport(b)
	if !ok {
		return nil
	}
	if present, err := m.hasFiles(x); err != nil || present {
		return err
	}
	err := m.fetchFromPeers(ctx, x)
	if errors.Is(err, transport.ErrGone) {
		return fmt.Errorf("%w: %w", cluster.ErrBadEntry, err)
	}
	return err
}
