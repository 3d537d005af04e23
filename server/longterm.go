// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/changes"
	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/history/retentionpreview"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/server/reload"
	"github.com/deucaliondb/deucalion/storage/gaps"
)

// maintenanceCacheBytes is the size of the bucket cache if queries against the bucket are disabled.
// Deletes and imports of old samples still have to read blocks.
const maintenanceCacheBytes = 256 << 20

// LongTerm combines the local samples with those in long-term storage. A node without a bucket has
// one too, which only serves local samples.
type LongTerm struct {
	// Gaps lists the time ranges in which the queryables below are incomplete.
	Gaps *gaps.List
	// Queryable is the source for queries. It includes the samples written in island mode, and warns
	// of the gaps.
	Queryable promstorage.SampleAndChunkQueryable
	// Exact returns every sample as it is stored, also on an island. See api.Config.Exact.
	Exact promstorage.SampleAndChunkQueryable
	// Stored is like Exact, but omits the islands, and includes the bucket even if queries against it
	// are disabled. It fails if the bucket has a gap.
	Stored promstorage.Queryable
	// Retention previews a retention policy, and counts the samples that a change hides.
	Retention *retentionpreview.Previewer
	// Admin implements the bucket admin API. startUploads sets it if there is a bucket.
	Admin *shipper.Admin

	cacheBytes int64 // LongTermConfig.CacheBytes
	reloader   *reload.Reloader
	repl       *replication
	catalog    *bucket.CatalogReader
	bucket     *bucket.LazyBucket // nil without a bucket
	samples    *store.Samples     // exact samples, local and in the bucket; nil without a bucket
}

// openLongTerm opens long-term storage for reading. It connects lazily, so the node can start while
// the bucket is unreachable.
func openLongTerm(env environment, cfg *Config, r *replication, reloader *reload.Reloader) (*LongTerm, error) {
	l := &LongTerm{cacheBytes: cfg.LongTerm.CacheBytes, reloader: reloader, repl: r, catalog: bucket.NewCatalogReader(r.FSM)}
	if cfg.LongTerm.ConfigFile != "" {
		if err := l.openBucket(env, cfg); err != nil {
			return nil, err
		}
	}
	promauto.With(env.registerer).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "prometheus_tsdb_lowest_timestamp_seconds",
		Help: "Lowest timestamp that a query can return. The largest integer if there are no samples.",
	}, func() float64 { return float64(l.MinTime()) / 1000 })
	l.Retention = retentionpreview.New(retentionpreview.Options{
		FSM: r.FSM, Catalog: l.catalog, Bucket: r.bucketCache, Labels: l.externalLabels,
		Logger: env.componentLogger("retention"), Registerer: env.registerer,
	})
	env.shutdown.Go(l.Retention.Run)
	l.Gaps = gaps.NewList(migrate.GapSource(r.Cluster, r.FSM), shipper.GapSource(r.FSM, r.bucketCache), r.Island.GapSource())
	exact := shipper.NewQueryable(r.FSM, r.FSM.ExactQueryable(), r.bucketCache, true)
	queryable := shipper.NewQueryable(r.FSM, r.Island.Source(), r.bucketCache, false)
	complete := shipper.NewQueryable(r.FSM, r.Island.Complete(r.FSM.ExactQueryable()), r.bucketCache, true)
	l.Queryable = l.Gaps.Warn(queryable)
	l.Exact = complete
	l.Stored = l.Gaps.Refuse(gaps.ForChanges, exact)
	if l.bucket == nil {
		return l, nil
	}
	l.samples = exact
	env.shutdown.Go(exact.Run)
	uploader := &shipper.Backfiller{
		Open: l.bucket.Open, FSM: r.FSM, Appendable: r.Cluster.Requests, Labels: l.externalLabels, Dir: r.bucketCache.Dir, Store: r.bucketCache,
	}
	r.Imports.SetBackfillUploader(uploader.Put)
	r.Imports.SetStored(exact.Owned())
	r.Imports.SetPreceding(exact.Preceding())
	if l.cacheBytes == 0 {
		complete.Disabled = "the time range has samples in object storage, which this node does not read because it runs with --objstore.cache-size=0"
		queryable.Disabled = "samples in object storage are left out of this result because this node runs with --objstore.cache-size=0"
	}
	return l, nil
}

// openBucket sets l.bucket, and opens its cache.
func (l *LongTerm) openBucket(env environment, cfg *Config) (err error) {
	open := cfg.Hooks.OpenBucket
	if open == nil {
		b, err := reload.LoadBucketFile(cfg.LongTerm.ConfigFile, l.reloader, env.componentLogger("history"))
		if err != nil {
			return err
		}
		open = b.Open
	}
	// If the node has no configuration yet, uploads wait for the labels.
	if l.fileLabels().IsEmpty() && !l.reloader.Config().Absent {
		return shipper.ErrNoLabels
	}
	if l.cacheBytes < 0 {
		env.logger.Warn("--objstore.cache-size is negative, so object storage queries run without a cache; set a positive size, or 0 to disable them")
	}
	l.bucket = bucket.OpenLazy(open)
	l.repl.bucketCache, err = store.Open(store.Options{
		Bucket: l.bucket, Dir: filepath.Join(env.dir, bucketCacheDir),
		Bytes:  cmp.Or(l.cacheBytes, maintenanceCacheBytes),
		Disk:   l.repl.FSM.Storage().DiskBudget(),
		Room:   func(bytes int64) bool { return cacheHasSpace(l.repl.FSM.Storage(), bytes) },
		Logger: env.componentLogger("history"), Registerer: env.registerer,
	})
	return err
}

// startUploads uploads, compacts and expires blocks while this node is the leader. It does nothing
// if there is no bucket.
func (l *LongTerm) startUploads(env environment) error {
	if l.bucket == nil {
		return nil
	}
	o := shipper.Options{
		Open: l.bucket.Open, Cluster: l.repl.Cluster, FSM: l.repl.FSM,
		Labels: l.externalLabels, FileLabels: l.fileLabels, Samples: l.samples, Incomplete: l.pendingSamples,
		Logger: env.componentLogger("ship"), Registerer: env.registerer,
	}
	if err := shipper.Start(o); err != nil {
		return err
	}
	l.Admin = shipper.NewAdmin(o)
	return nil
}

// changeSource returns the changes of the samples in l.Queryable. remote reports whether queries
// also read remote_read endpoints.
func (l *LongTerm) changeSource(remote func() bool) *changes.Source {
	otherSources := func(mint, maxt int64) bool {
		// A cached result would keep its warnings. Only those about the bucket end with a recorded
		// change.
		hasGap := len(l.Gaps.In(gaps.Migration|gaps.Expired, mint, maxt)) > 0
		return remote() || l.repl.Island.HasUnmerged(mint, maxt) || hasGap
	}
	return changes.New(l.repl.FSM, l.bucket != nil && l.cacheBytes > 0, otherSources)
}

// hasBucket reports whether this node is configured with a bucket.
func (l *LongTerm) hasBucket() bool { return l.bucket != nil }

// MinTime returns the lowest timestamp that a query can return, in milliseconds, or math.MaxInt64
// if there are no samples.
func (l *LongTerm) MinTime() int64 {
	if l.bucket != nil && l.cacheBytes != 0 {
		return l.oldestStored()
	}
	t, _ := l.repl.FSM.StartTime() // StartTime never fails.
	return t
}

// oldestStored is like MinTime, but includes the cluster's bucket even if this node does not read
// it. Thanos Query would otherwise skip the node for older times, and never see its error.
func (l *LongTerm) oldestStored() int64 {
	t, _ := l.repl.FSM.StartTime() // StartTime never fails.
	if l.bucket == nil && !l.repl.FSM.Settings().Bucket {
		return t
	}
	if c, err := l.catalog.Get(); err == nil && len(c.Blocks) > 0 {
		t = min(t, c.Blocks[0].MinTime)
	}
	return t
}

// fileLabels returns the external labels in this node's configuration file.
func (l *LongTerm) fileLabels() labels.Labels { return l.reloader.Config().Labels }

// externalLabels returns the external labels that are in effect in the cluster.
func (l *LongTerm) externalLabels() labels.Labels {
	return l.repl.Cluster.Settings.ExternalLabels(l.fileLabels())
}

// pendingSamples returns an error while old samples may still arrive, either from an island merge
// or from the migration of a Prometheus data directory. Uploads wait for them.
func (l *LongTerm) pendingSamples(term uint64) error {
	if !l.repl.Island.Recovered(term) {
		return errors.New("samples written during a quorum loss are still being merged")
	}
	if _, ok := l.repl.FSM.Unchecked(); ok {
		return errors.New("the samples of this node have not passed the consistency check after its catch-up")
	}
	for _, m := range l.repl.Cluster.Roster.Members() {
		if protocol.MigrationAttr.Get(m).Reported() { // A stale report counts too.
			return fmt.Errorf("node %s is migrating a Prometheus data directory", m.ID)
		}
	}
	return nil
}
