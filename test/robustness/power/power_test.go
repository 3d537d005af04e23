// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package power_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// timeout limits every wait.
const timeout = 90 * time.Second

// setup describes a cluster, and the faults that take turns in it.
type setup struct {
	name      string
	fs, store string
	nodes     int
	faults    []fault
}

var (
	rackFaults = []fault{powerCut, allDisksFail, powerCut, allDisksFull}

	// Each setup starts one fault later than the previous one. With any seed, the first four thus
	// cut the power during every operation on both file systems and with both log stores.
	setups = []setup{
		{"ext4-wal", "ext4", "wal", 3, rackFaults},
		{"ext4-boltdb", "ext4", "boltdb", 3, rackFaults},
		{"xfs-boltdb", "xfs", "boltdb", 3, rackFaults},
		{"xfs-wal", "xfs", "wal", 3, rackFaults},
		{"single-node", "xfs", "wal", 1, rackFaults},
		{"thin-volumes", "xfs", "wal", 3, []fault{syncsFail}},
		{"one-disk", "ext4", "wal", 3, []fault{oneDiskFails, oneDiskFull}},
	}
	// shortSetup is the only setup with -short.
	shortSetup = setup{"power-cuts", "ext4", "wal", 3, []fault{powerCut}}
)

// TestPower interrupts every operation in every setup. See the package comment.
func TestPower(t *testing.T) {
	runs := int(harness.Number(t, "DEUCALION_RUNS", 1))
	all := setups
	if testing.Short() {
		all = []setup{shortSetup}
	}
	for _, seed := range testseed.List(t, runs) {
		for i, s := range all {
			t.Run(fmt.Sprintf("%s,seed=%d", s.name, seed), func(t *testing.T) {
				t.Parallel()
				r := newRack(t, s, rand.New(rand.NewPCG(seed, uint64(i))))
				for k, op := range operations {
					if op.needsPeers && s.nodes == 1 || op.needsWAL && s.store != "wal" {
						continue
					}
					if testing.Short() && !op.short {
						continue
					}
					turn := (seed + uint64(i+k)) % uint64(len(s.faults))
					r.round(op, s.faults[turn])
				}
				r.round(afterCopies, powerCut)
				t.Log(r.ledger.Summary())
			})
		}
	}
}

// rack is a cluster and a bucket that share a power supply.
type rack struct {
	*local.Cluster
	t       *testing.T
	rng     *rand.Rand
	dir     string
	disks   []*disk // One for each node, followed by shared.
	shared  *disk   // Holds the bucket and the backups.
	clients []*client.Client

	ledger *ledger.Ledger
	model  *model
	load   *load
}

func newRack(t *testing.T, s setup, rng *rand.Rand) *rack {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	require.NoError(t, err)
	r := &rack{t: t, rng: rng, dir: dir, ledger: ledger.New("power"), model: newModel(t)}
	for i := range s.nodes {
		r.disks = append(r.disks, newDisk(t, s.fs, filepath.Join(dir, fmt.Sprint("n", i+1))))
	}
	r.shared = newDisk(t, s.fs, filepath.Join(dir, "shared"))
	r.disks = append(r.disks, r.shared)

	config, bucket := filepath.Join(dir, "deucalion.yml"), filepath.Join(dir, "bucket.yml")
	require.NoError(t, os.WriteFile(config, []byte("global: {external_labels: {run: power}}\n"+
		"storage: {exemplars: {max_exemplars: 1000}}\n"), 0o644))
	require.NoError(t, os.WriteFile(bucket, fmt.Appendf(nil, "type: FILESYSTEM\nconfig: {directory: %q}\n",
		filepath.Join(r.shared.dir, "bucket")), 0o644))
	r.Cluster = harness.Prepare(t, local.ClusterOptions{Dir: dir, Nodes: s.nodes, Flags: []string{
		"--config.file=" + config, "--objstore.config-file=" + bucket, "--raft.log-store=" + s.store,
		"--cluster.election-timeout=2s",
		// Memtables, snapshots and the log turn over within seconds.
		"--storage.freeze-samples=300", "--raft.snapshot-entries=40",
		"--raft.trailing-log-bytes=1B", "--raft.log-segment-bytes=16KB",
	}})
	for _, n := range r.Nodes {
		n.Wrap("env", "GOMAXPROCS=1") // More than a dozen nodes share the CPUs.
	}
	r.clients = harness.Clients(t, r.Nodes)
	return r
}

// round injects f in the middle of op, restarts all nodes and checks them.
func (r *rack) round(op operation, f fault) {
	name := f.name + " " + op.name
	selected, err := regexp.MatchString(os.Getenv("DEUCALION_POWER_ONLY"), name)
	require.NoError(r.t, err)
	if !selected {
		return
	}
	began := time.Now()
	r.t.Log(name)
	if !op.firstStart {
		r.start()
	}
	r.load = r.startLoad()
	defer r.load.stop()
	m := op.reach(r)
	m.firstStart = op.firstStart
	r.t.Logf("  after %s: %s %s", time.Since(began).Round(time.Millisecond), m.node.Name, m.description)
	f.inject(r, m)
	r.start()
	r.check()
	if m.check != nil {
		m.check()
	}
}

// await is like harness.Await, but polls less often, because responses such as /metrics would
// otherwise cost the nodes more than the load does.
func (r *rack) await(what string, f func(context.Context) error) {
	r.t.Helper()
	harness.Await(r.t, timeout, what, func(ctx context.Context) error {
		err := f(ctx)
		if err != nil {
			time.Sleep(200 * time.Millisecond)
		}
		return err
	})
}

// start starts the nodes that are not running, and waits until all are ready. None may exit.
func (r *rack) start() {
	r.launch()
	r.await("all nodes to become ready", func(ctx context.Context) error {
		for _, n := range r.Nodes {
			require.True(r.t, n.Running(), "%s has exited", n.Name)
		}
		return r.ready(ctx)
	})
}

func (r *rack) ready(ctx context.Context) error {
	for _, c := range r.clients {
		if _, err := c.Get(ctx, "/-/ready", nil); err != nil {
			return err
		}
	}
	return nil
}

// launch starts the nodes that are not running, as a supervisor would. It does not wait for them.
func (r *rack) launch() {
	for _, n := range r.Nodes {
		if !n.Running() {
			require.NoError(r.t, n.Start())
		}
	}
}
