// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mutation

// bug is a deliberate defect. Every one of its detectors must detect it.
type bug struct {
	name        string
	description string
	patches     []patch
	detectors   []detector
}

// detector is a test, and a regular expression for the start of the message with which it must
// fail. In the message, each run of white space is replaced by one space.
type detector struct {
	test    test
	message string
}

// test is a top-level test, and how to run it.
type test struct {
	pkg, name string
	env       string // Space-separated environment variables.
	servers   bool   // Whether it starts server processes, and measures them in real time.
}

var (
	twin       = test{pkg: "fsm", name: "TestTwin", env: "DEUCALION_RUNS=3"}
	simulation = test{pkg: "test/simulation", name: "TestLife", env: "DEUCALION_SEED=5 DEUCALION_SIMULATION_FAULTS=60"}
	// With this seed, fault 1 is a power loss on all machines.
	powerCuts  = test{pkg: "test/simulation", name: "TestLife", env: "DEUCALION_SEED=5 DEUCALION_SIMULATION_FAULTS=6,1,6,1,6,1"}
	ownership  = test{pkg: "test/simulation", name: "TestOwnership", env: "DEUCALION_SEED=1"}
	absences   = test{pkg: "test/simulation", name: "TestRandomWalkOfAbsences", env: "DEUCALION_RUNS=2"}
	partitions = test{pkg: "test/robustness/fault", name: "TestPartitions", servers: true}
)

// Messages that several bugs cause.
const (
	missedWrite   = `linearizable read of .* has \d+ samples, but \d+ were acknowledged before the read`
	wrongSamples  = missedWrite + `|(linearizable read of )?{.*: series values do not count up from 1`
	staleRegister = `register \d+: linearizable read returned \d+ after \d+ was acknowledged`
	// twinDiffers is the periodic comparison with the model. A concurrent query may fail first.
	twinDiffers = `Not equal: .* Messages: [^:]+: entry \d+, range `
)

// staleCache is the comparison of a query's results with and without the result cache.
var staleCache = detector{
	test{pkg: "history/changes", name: "TestResultCacheIsExact"},
	`Not equal: .* Messages: .* at index \d+$`,
}

var bugs = []bug{
	{
		name:        "ack-before-commit",
		description: "A write is acknowledged as soon as it is proposed.",
		patches: []patch{
			insertBefore("cluster/replication/commit.go", "select {\n\tcase <-done:",
				"if BUG { return fsm.Result{Index: p.raft.Get().LastIndex()}, nil }"),
		},
		detectors: []detector{
			{
				test{pkg: "cluster", name: "TestLeaderWithoutMajority"},
				`Expected error with "no leader" in chain but got nil.* Messages: write on partitioned leader`,
			},
			{simulation, missedWrite},
		},
	},
	{
		name:        "unconfirmed-leader",
		description: "The leader returns a read index without confirming it with a quorum.",
		patches: []patch{
			insertBefore("cluster/replication/readindex.go", "if err := r.confirmTerm(ctx, term);",
				"if BUG { return index, nil }"),
		},
		detectors: []detector{
			{
				test{pkg: "cluster", name: "TestLeaderWithoutMajority"},
				`Expected error with "no leader" in chain but got nil.* Messages: read index on partitioned leader`,
			},
			{partitions, staleRegister},
		},
	},
	{
		name:        "stale-linearizable",
		description: "A follower uses its own applied index as the read index.",
		patches: []patch{
			insertBefore("cluster/replication/readindex.go", "return r.followerRounds.Do(ctx)",
				"if BUG { index, _ := r.fsm.Applied(); return index, nil }"),
		},
		detectors: []detector{
			{
				test{pkg: "cluster", name: "TestReadIndexSeesEarlierWrites"},
				`Not equal: expected: \d+ actual : \d+ `,
			},
			{simulation, missedWrite},
			{partitions, staleRegister},
		},
	},
	{
		name:        "bounded-default",
		description: "A read without a consistency level is served with bounded staleness.",
		patches: []patch{
			insertBefore("api/readgate/consistency.go", "return Options{Level: Linearizable,",
				"if BUG { return Options{Level: Bounded, LevelIsDefault: true, MaxStaleness: 10 * time.Second} }"),
		},
		detectors: []detector{{simulation, missedWrite}, {partitions, staleRegister}},
	},
	{
		name:        "ignore-staleness",
		description: "A bounded-staleness read is served however stale the node is.",
		patches: []patch{{
			"api/readgate/consistency.go",
			"s > opts.MaxStaleness",
			"s > opts.MaxStaleness && !BUG",
		}},
		detectors: []detector{{partitions, `register \d+: bounded read returned`}},
	},
	{
		name:        "publish-early",
		description: "The applied index is published before the entries are applied.",
		patches: []patch{
			insertBefore("cluster/raftnode/machine.go", "out := make([]any, len(ls))",
				"if BUG { m.FSM.Publish(ls[len(ls)-1].Index, ls[len(ls)-1].Term) }"),
		},
		detectors: []detector{{
			test{pkg: "cluster/raftnode", name: "TestIndexIsPublishedAfterItsEntries"},
			`Not equal: .* Messages: index \d+$`,
		}},
	},
	{
		name:        "heartbeat-fast-path",
		description: "Raft handles heartbeats outside its main loop (raft#695).",
		patches: []patch{{
			"cluster/raftnode/transport.go",
			"(Transport) SetHeartbeatHandler(func(raft.RPC)) {}",
			"(t Transport) SetHeartbeatHandler(f func(raft.RPC)) { if BUG { t.NetworkTransport.SetHeartbeatHandler(f) } }",
		}},
		detectors: []detector{{
			test{pkg: "cluster/raftnode", name: "TestTransportHasNoHeartbeatFastPath"},
			`.* Messages: the heartbeat took the fast path`,
		}},
	},
	{
		name:        "skip-log-fsync",
		description: "Log entries are acknowledged without being synced.",
		patches: []patch{
			insertBefore("cluster/raftlog/open.go", "return files\n",
				"if BUG { files = &unsyncedVFS{VFS: files} }"),
			insertBefore("cluster/raftlog/open.go", "func walFiles(", unsyncedVFS),
			// The end marker would reveal the loss, and the nodes would refuse to serve.
			omit("cluster/raftlog/checksum.go", "s.end.advance(last.Index, last.Term)"),
		},
		detectors: []detector{
			{
				test{pkg: "cluster", name: "TestPowerLoss"},
				`.* Messages: round \d+: an acknowledged write was lost`,
			},
			{powerCuts, wrongSamples},
		},
	},
	{
		name:        "apply-twice",
		description: "A snapshot records an index a few entries older than its state.",
		patches: []patch{
			insertBefore("cluster/snapshotstore/sink.go", "k := &sink{store: s}",
				"if BUG && index > 3 { index -= 3 }"),
		},
		detectors: []detector{
			{
				test{pkg: "cluster", name: "TestReplayBeginsAtTheSnapshot"},
				`.* Messages: deleted samples reappeared after a restart`,
			},
			{simulation, `\w+ has exited: fatal error: this node's state has diverged from the cluster's log`},
		},
	},
	{
		name:        "vote-without-memory",
		description: "A node votes after losing its persistent Raft state.",
		patches: []patch{
			{
				"cluster/rejoin/state.go",
				"case s.record == nil:\n\t\treturn true",
				"case s.record == nil || BUG:\n\t\treturn true",
			},
			{
				"cluster/rejoin/state.go",
				"!yielding && !s.Active()",
				"!yielding && (!s.Active() || BUG)",
			},
			{
				"cluster/rejoin/state.go",
				"s.record == nil {\n\t\treturn true, false, 0",
				"s.record == nil || BUG {\n\t\treturn true, false, 0",
			},
		},
		detectors: []detector{{
			test{pkg: "cluster", name: "TestRecoveryWipedVoterDoesNotElect"},
			`.* Messages: a leader was elected that lacks acknowledged writes`,
		}},
	},
	{
		name:        "lose-delete-at-flush",
		description: "Deletes in a frozen memtable are not applied to the flushed blocks.",
		patches: []patch{
			insertBefore("storage/flush.go", "fresh = append(fresh, newBlock(b, m.deletes))",
				"if BUG { fresh = append(fresh, newBlock(b, nil)); continue }"),
		},
		detectors: []detector{{
			test{pkg: "storage", name: "TestDeleteRacesFlush"},
			`Not equal: expected: "a: 2=2 .* actual : "a: 0=0 `,
		}},
	},
	{
		name:        "lose-delete-at-merge",
		description: "Deletes during a compaction are not applied to its output.",
		patches: []patch{
			insertBefore("storage/compact.go", "fresh = append(fresh, newBlock(b, *s.compactionDeletes))",
				"if BUG { fresh = append(fresh, newBlock(b, nil)); continue }"),
		},
		detectors: []detector{{
			test{pkg: "storage", name: "TestDeleteRacesMerge"},
			`Not equal: expected: "a: 122=2 .* actual : "a: 0=0 `,
		}},
	},
	{
		name:        "forget-out-of-order",
		description: "Out-of-order samples are stored but never returned.",
		patches: []patch{
			omit("storage/memtable/reader.go", "return x.mergeOOO(s.ooo, metas)"),
		},
		detectors: []detector{
			{twin, twinDiffers + `|.* is missing .* which existed throughout`},
		},
	},
	{
		name:        "stale-series-ref",
		description: "A series keeps its reference into a memtable that was dropped.",
		patches: []patch{{
			"storage/append.go",
			"r.gen != m.gen",
			"r.gen != m.gen && !(BUG && m.Has(storage.SeriesRef(r.ref)))",
		}},
		detectors: []detector{
			{
				test{pkg: "storage", name: "TestStaleRef"},
				`Not equal: .* actual : "a: 0=1\\nb: 0=2 1=4\\n"`,
			},
			{simulation, wrongSamples},
		},
	},
	{
		name:        "restore-keeps-tables",
		description: "Restoring the leader's snapshot replaces the samples but not the series table.",
		patches: []patch{{
			"fsm/snapshot.go",
			"f.replicated.table.Store(t)",
			"if !BUG || f.replicated.table.Load().N.Load() == 0 { f.replicated.table.Store(t) }",
		}},
		detectors: []detector{{twin, twinDiffers + `|.* has .* which did not exist`}},
	},
	{
		name:        "forget-missed-deletes",
		description: "Deletes that a node missed are not applied to the blocks that it keeps.",
		patches: []patch{
			insertBefore("fsm/snapshot/catchup.go", "for _, o := range offer.Blocks {\n\t\tif !c.covers(o)",
				"if BUG { c.Deletes = nil }"),
		},
		detectors: []detector{
			{test{pkg: "fsm", name: "TestCatchUpCleans"}, `Received unexpected error: unknown task`},
		},
	},
	{
		name:        "stale-position",
		description: "A node that has installed a snapshot keeps the log position from before its absence.",
		patches:     []patch{{"storage/store.go", "\ts.pos = pos\n", "\tif !BUG { s.pos = pos }\n"}},
		detectors: []detector{
			{twin, `.* is missing .* which existed throughout`},
			// The consistency check after a catch-up may notice the loss before a read does.
			{absences, `Received unexpected error: (samples are lost: |.* Messages: \w+ has exited)|\w+ reports a mismatch or a repair`},
		},
	},
	{
		name:        "unlimited-replay",
		description: "A returning node stores its whole backlog, however little disk space it has.",
		patches: []patch{
			insertBefore("cluster/maintenance/log_limiter.go", "l.full.Store(full)", "if BUG { lacksSpace, full = false, false }"),
			{"cluster/maintenance/snapshotter.go", "!s.isLogOvergrown()", "(BUG || !s.isLogOvergrown())"},
		},
		detectors: []detector{{absences, `\w+ has filled its disk|\w+ is not ready .* with more backlog than free space`}},
	},
	{
		name:        "corrupt-leader-stays",
		description: "A leader with a corrupt block does not hand over.",
		patches: []patch{
			insertBefore("cluster/health/health.go", "// State is the outcome of a Check.",
				"func init() { Ranked = slices.DeleteFunc(Ranked, func(r Reason) bool { return BUG && (r == CorruptSnapshot || r == CorruptData) }) }"),
		},
		detectors: []detector{{absences, `\w+ is not ready .* while the leader is corrupt`}},
	},
	{
		name:        "duplicate-loses-request",
		description: "A request that Prometheus rolls back for a repeated histogram counts as a partial write.",
		patches: []patch{
			insertBefore("monitor/remote/resend.go", "rejection := err",
				`if BUG && strings.HasPrefix(bodyOf(err), "duplicate sample") { return stats, err }`),
		},
		detectors: []detector{{absences, `Received unexpected error: the endpoint lacks samples`}},
	},
	{
		name:        "ignore-checksum",
		description: "Snapshot checksums are not verified.",
		patches: []patch{
			{
				"fsm/snapshot/manifest.go",
				"!bytes.Equal(sum, durable.AppendChecksum(nil, body))",
				"!bytes.Equal(sum, durable.AppendChecksum(nil, body)) && !BUG",
			},
			{
				"storage/blocks/verify.go",
				"crc != x.CRC32C",
				"crc != x.CRC32C && !BUG",
			},
		},
		detectors: []detector{{
			test{pkg: "fsm", name: "TestSnapshotDamage"},
			`Expected error with "unusable snapshot" in chain but got nil.*/flip`,
		}},
	},
	{
		name:        "ignore-log-checksum",
		description: "Raft log checksums are not verified.",
		patches: []patch{
			insertBefore("cluster/raftlog/checksum.go", "if err != nil {\n\t\treturn err\n\t}\n\tl.Extensions = ext",
				"if BUG && errors.Is(err, durable.ErrChecksum) { ext, err = l.Extensions[checksumHeaderSize:], nil }"),
		},
		detectors: []detector{{
			test{pkg: "cluster/raftlog", name: "TestEveryFlippedBitIsFound"},
			`Not equal: expected: \[\]byte.* Messages: \S+ at \d+$`,
		}},
	},
	{
		name:        "blind-digest",
		description: "The consistency check ignores sample values.",
		patches: []patch{
			omit("fsm/digest_state_hash.go", "buf = binary.LittleEndian.AppendUint64(buf, math.Float64bits(values[i]))"),
			omit("fsm/digest_state_hash.go", "h.f64(x.V)"),
		},
		detectors: []detector{{
			test{pkg: "cluster", name: "TestDigestFindsOneChangedValue"},
			`Not equal: expected: "mismatch" actual : "equal"`,
		}},
	},
	{
		name:        "hide-foreign-blocks",
		description: "Local samples hide other writers' blocks for the same time range.",
		patches: []patch{
			insertBefore("history/shipper/review.go", "expired := beyondRetention(*b, r.horizon)",
				"if BUG && b.Owner == bucket.Foreign && b.MinTime >= r.base.Kept { defer func() { b.Mirror = true }() }"),
		},
		detectors: []detector{
			{ownership, `.* query for .* pod="sidecar.*: present false, value 0; want one of`},
		},
	},
	{
		name:        "cache-ignores-appends",
		description: "The result cache ignores appended samples.",
		patches: []patch{
			omit("storage/append.go", "a.s.changes.Begin(a.times.Ranges()...)"),
		},
		detectors: []detector{staleCache},
	},
	{
		name:        "cache-ignores-deletes",
		description: "The result cache ignores deletes.",
		patches: []patch{
			omit("storage/delete.go", "s.changes.Begin(ChangeRange{From: d.Mint, To: d.Maxt})"),
		},
		detectors: []detector{staleCache},
	},
	{
		name:        "cache-ignores-imports",
		description: "The result cache ignores imported blocks.",
		patches: []patch{
			omit("storage/import.go", "s.changes.Begin(ChangeRange{From: b.MinTime(), To: b.MaxTime() - 1})"),
		},
		detectors: []detector{staleCache},
	},
	{
		name:        "cache-ignores-cutoffs",
		description: "The result cache ignores a new retention cutoff.",
		patches: []patch{
			omit("storage/store.go", "s.changes.Begin(ChangeRange{From: s.cutoff.Load(), To: t - 1})"),
		},
		detectors: []detector{staleCache},
	},
	{
		name:        "cache-ignores-policies",
		description: "The result cache ignores a new retention policy.",
		patches: []patch{
			omit("storage/expiry.go", "s.changes.Begin(differences(s.Expiry().Policy(), e.Policy())...)"),
		},
		detectors: []detector{staleCache},
	},
	{
		name:        "cache-ignores-snapshots",
		description: "The result cache ignores a restored snapshot.",
		patches:     []patch{omit("storage/store.go", "s.changes.Begin(AllTimes)")},
		detectors:   []detector{staleCache},
	},
	{
		name:        "cache-ignores-catalog",
		description: "The result cache ignores changes of the bucket's catalog.",
		patches: []patch{{
			"history/changes/changes.go",
			"!unchanged",
			"!unchanged && !BUG",
		}},
		detectors: []detector{staleCache},
	},
	{
		name:        "cache-ignores-clock",
		description: "The result cache ignores blocks in the bucket that become visible as time passes.",
		patches: []patch{{
			"history/changes/changes.go",
			"s.newest >= from",
			"s.newest >= from && !BUG",
		}},
		detectors: []detector{staleCache},
	},
	{
		name:        "cache-ignores-held-samples",
		description: "The result cache ignores the held samples of an HA standby.",
		patches: []patch{{
			"history/changes/changes.go",
			"s.fsm.ShowsHeldSamples(ctx, h, ms)",
			"s.fsm.ShowsHeldSamples(ctx, h, ms) && !BUG",
		}},
		detectors: []detector{staleCache},
	},
	{
		name:        "cache-ignores-other-sources",
		description: "The result cache ignores samples that are not replicated.",
		patches: []patch{{
			"history/changes/changes.go",
			"s.otherSources(h.Start, h.End)",
			"s.otherSources(h.Start, h.End) && !BUG",
		}},
		detectors: []detector{staleCache},
	},
	{
		name:        "cache-ignores-reloads",
		description: "The result cache ignores a new default step of subqueries.",
		patches: []patch{
			omit("query/cached.go", "r.SubqueryStep = e.engineOpts.NoStepSubqueryIntervalFn(0)"),
		},
		detectors: []detector{staleCache},
	},
}

// unsyncedVFS is the source of a file system that does not sync the tail of the log. It syncs full
// segments and the first entries, because a cluster that has lost its configuration never starts,
// and a test could only time out.
const unsyncedVFS = `
type unsyncedVFS struct {
	types.VFS
	tail types.WritableFile
}

func (u *unsyncedVFS) Create(dir, name string, size uint64) (types.WritableFile, error) {
	if u.tail != nil {
		_ = u.tail.Sync()
	}
	return u.wrap(u.VFS.Create(dir, name, size))
}

func (u *unsyncedVFS) OpenWriter(dir, name string) (types.WritableFile, error) {
	return u.wrap(u.VFS.OpenWriter(dir, name))
}

func (u *unsyncedVFS) wrap(f types.WritableFile, err error) (types.WritableFile, error) {
	u.tail = f
	return &unsyncedFile{WritableFile: f}, err
}

type unsyncedFile struct {
	types.WritableFile
	syncs int
}

func (f *unsyncedFile) Sync() error {
	f.syncs++
	if f.syncs > 10 {
		return nil
	}
	return f.WritableFile.Sync()
}
`
