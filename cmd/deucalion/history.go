// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/retention"
	"github.com/deucaliondb/deucalion/history/adopt"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/cold"
	"github.com/deucaliondb/deucalion/history/ship"
)

// moveIn brings in what a Prometheus has left in the data directory.
func (n *node) moveIn() error {
	n.adopter = adopt.Start(adopt.Options{
		Dir: n.opts.dataDir, Cluster: n.cluster, FSM: n.fsm, Imports: n.imports, Appendable: n.appender,
		Logger: n.logger.With("component", "adopt"), Registerer: n.registry,
	})
	return nil
}

// newestWait is how long rules wait for the newest hours of an old server, so that its alerts go on.
const newestWait = time.Minute

// awaitNewest returns when rules can be evaluated.
func (n *node) awaitNewest(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, newestWait)
	defer cancel()
	n.adopter.AwaitNewest(ctx)
}

// openHistory adds object storage to local, the source of queries.
func (n *node) openHistory(local storage.SampleAndChunkQueryable) (storage.SampleAndChunkQueryable, error) {
	store, err := n.openStore()
	if err != nil {
		return nil, err
	}
	n.catalog = catalog.NewReader(n.fsm)
	exact := ship.NewSamples(n.fsm, n.fsm.ExactQueryable(), store, true)
	queries := ship.NewSamples(n.fsm, local, store, false)
	n.exact = exact
	if store == nil {
		return queries, nil
	}
	n.history = exact
	n.untilStop(exact.Run)
	n.imports.KeepOld((&ship.Old{Open: n.bucket.Open, FSM: n.fsm, Appendable: n.appender, Labels: n.externalLabels, Dir: store.Dir}).Put)
	if n.opts.objstoreCache == 0 {
		n.exact = n.fsm.ExactQueryable()
		queries.Disabled = "samples in object storage are left out of this result because this node runs with --objstore.cache-size=0"
	}
	return queries, nil
}

// openStore returns nil without --objstore.config-file.
func (n *node) openStore() (*cold.Store, error) {
	if n.opts.objstoreFile == "" {
		return nil, nil
	}
	text, err := os.ReadFile(n.opts.objstoreFile)
	if err != nil {
		return nil, err
	}
	if n.config.config().labels.IsEmpty() {
		return nil, ship.ErrNoLabels
	}
	n.bucket = bucket.OpenLater(func() (objstore.Bucket, error) { return bucket.Open(text) })
	room := int64(n.opts.objstoreCache)
	if room == 0 {
		room = workRoom
	}
	return cold.Open(cold.Options{
		Bucket: n.bucket, Dir: filepath.Join(n.opts.dataDir, "objstore-cache"), Bytes: room, Logger: n.logger.With("component", "history"), Registerer: n.registry,
		Room: func(bytes int64) bool { return n.cluster.Fits(n.opts.dataDir, bytes) == nil },
	})
}

// externalLabels are those in force.
func (n *node) externalLabels() labels.Labels {
	return n.cluster.ExternalLabels(n.config.config().labels)
}

// closeHistory follows the end of all who read or write it.
func (n *node) closeHistory() error {
	if n.history == nil {
		return nil
	}
	return n.history.Store.Close()
}

// oldest is the lowest timestamp that a query may find, in milliseconds, or the largest int64 if there is no sample.
func (n *node) oldest() int64 {
	t, _ := n.fsm.StartTime() // it never fails
	if n.bucket == nil || n.opts.objstoreCache == 0 {
		return t
	}
	if c, err := n.catalog.Get(); err == nil && len(c.Blocks) > 0 {
		t = min(t, c.Blocks[0].MinTime)
	}
	return t
}

// workRoom is the room for parts of the object storage if queries are not answered from there: deletes and old imports still have to get there.
const workRoom = 256 << 20

// shipHistory looks after the object storage.
func (n *node) shipHistory() error {
	if n.bucket == nil {
		return nil
	}
	o := ship.Options{
		Open: n.bucket.Open, Cluster: n.cluster, FSM: n.fsm, Appendable: n.appender,
		Labels:     n.externalLabels,
		FileLabels: func() labels.Labels { return n.config.config().labels },
		Samples:    n.history, Incomplete: n.incomplete, Logger: n.logger.With("component", "ship"), Registerer: n.registry,
	}
	if err := ship.Start(o); err != nil {
		return fmt.Errorf("--objstore.config-file=%s: %w", n.opts.objstoreFile, err)
	}
	n.bucketAdmin = ship.NewAdmin(o)
	return nil
}

// incomplete tells why old samples may still come in, other than by the log: from islands, or from the data of a Prometheus.
func (n *node) incomplete(term context.Context) error {
	if !n.island.Settled(term) {
		return errors.New("the time without a majority is being filled")
	}
	for _, m := range n.cluster.Members() {
		if m.Told[adopt.Attribute] != nil {
			return fmt.Errorf("node %s brings in the data of a Prometheus", m.ID)
		}
	}
	return nil
}

// notShipped returns the time from which retention must keep local samples for their upload.
func (n *node) notShipped() retention.Needed {
	return func() int64 { return ship.NotUploaded(n.fsm, n.opts.objstoreFile != "") }
}
