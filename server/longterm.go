// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/changes"
	"github.com/deucaliondb/deucalion/history/migrate"
	"github.com/deucaliondb/deucalion/history/retentionpreview"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/storage/gaps"
)

// maintenanceCacheBytes is the size of the bucket cache if queries against the bucket are disabled.
// Deletes and imports of old samples still have to read blocks.
const maintenanceCacheBytes = 256 << 20

// LongTermOptions configure OpenLongTerm.
type LongTermOptions struct {
	// OpenBucket connects to the object storage. It is nil if the node has no long-term storage.
	OpenBucket func() (objstore.Bucket, error)
	// CacheBytes is the maximum size of the on-disk cache. 0 disables queries against the bucket.
	CacheBytes int64
	// FileLabels returns the external labels in this node's configuration file.
	FileLabels func() labels.Labels
	// LabelsLater is set if the node has no configuration yet. Uploads then wait for the labels.
	LabelsLater bool
}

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
	// Admin implements the bucket admin API. StartUploads sets it if there is a bucket.
	Admin *shipper.Admin

	opts    LongTermOptions
	repl    *Replication
	catalog *bucket.CatalogReader
	bucket  *bucket.LazyBucket // nil without a bucket
	samples *store.Samples     // exact samples, local and in the bucket; nil without a bucket
}

// OpenLongTerm opens long-term storage for reading. It connects lazily, so the node can start while
// the bucket is unreachable.
func OpenLongTerm(env Env, r *Replication, o LongTermOptions) (*LongTerm, error) {
	l := &LongTerm{opts: o, repl: r, catalog: bucket.NewCatalogReader(r.FSM)}
	if o.OpenBucket != nil {
		if err := l.openCache(env); err != nil {
			return nil, err
		}
	}
	l.Retention = retentionpreview.New(retentionpreview.Options{
		FSM: r.FSM, Catalog: l.catalog, Bucket: r.bucketCache, Labels: l.externalLabels,
		Logger: env.ComponentLogger("retention"), Registerer: env.Registerer,
	})
	env.Shutdown.Go(l.Retention.Run)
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
	env.Shutdown.Go(exact.Run)
	uploader := &shipper.Backfiller{
		Open: l.bucket.Open, FSM: r.FSM, Appendable: r.Cluster.Requests, Labels: l.externalLabels, Dir: r.bucketCache.Dir, Store: r.bucketCache,
	}
	r.Imports.SetBackfillUploader(uploader.Put)
	r.Imports.SetStored(exact.Owned())
	r.Imports.SetPreceding(exact.Preceding())
	if o.CacheBytes == 0 {
		complete.Disabled = "the time range has samples in object storage, which this node does not read because it runs with --objstore.cache-size=0"
		queryable.Disabled = "samples in object storage are left out of this result because this node runs with --objstore.cache-size=0"
	}
	return l, nil
}

func (l *LongTerm) openCache(env Env) (err error) {
	if l.opts.FileLabels().IsEmpty() && !l.opts.LabelsLater {
		return shipper.ErrNoLabels
	}
	if l.opts.CacheBytes < 0 {
		env.Logger.Warn("--objstore.cache-size is negative, so object storage queries run without a cache; set a positive size, or 0 to disable them")
	}
	l.bucket = bucket.OpenLazy(l.opts.OpenBucket)
	l.repl.bucketCache, err = store.Open(store.Options{
		Bucket: l.bucket, Dir: filepath.Join(env.Dir, bucketCacheDir),
		Bytes:  cmp.Or(l.opts.CacheBytes, maintenanceCacheBytes),
		Disk:   l.repl.FSM.Storage().DiskBudget(),
		Room:   func(bytes int64) bool { return cacheHasSpace(l.repl.FSM.Storage(), bytes) },
		Logger: env.ComponentLogger("history"), Registerer: env.Registerer,
	})
	return err
}

// StartUploads uploads, compacts and expires blocks while this node is the leader. It does nothing
// if there is no bucket.
func (l *LongTerm) StartUploads(env Env) error {
	if l.bucket == nil {
		return nil
	}
	o := shipper.Options{
		Open: l.bucket.Open, Cluster: l.repl.Cluster, FSM: l.repl.FSM,
		Labels: l.externalLabels, FileLabels: l.opts.FileLabels, Samples: l.samples, Incomplete: l.pendingSamples,
		Logger: env.ComponentLogger("ship"), Registerer: env.Registerer,
	}
	if err := shipper.Start(o); err != nil {
		return err
	}
	l.Admin = shipper.NewAdmin(o)
	return nil
}

// Changes returns the changes of the samples in l.Queryable. remote reports whether queries also read
// remote_read endpoints.
func (l *LongTerm) Changes(remote func() bool) *changes.Source {
	otherSources := func(mint, maxt int64) bool {
		// A cached result would keep its warnings. Only those about the bucket end with a recorded
		// change.
		hasGap := len(l.Gaps.In(gaps.Migration|gaps.Expired, mint, maxt)) > 0
		return remote() || l.repl.Island.HasUnmerged(mint, maxt) || hasGap
	}
	return changes.New(l.repl.FSM, l.bucket != nil && l.opts.CacheBytes > 0, otherSources)
}

// HasBucket reports whether this node is configured with a bucket.
func (l *LongTerm) HasBucket() bool { return l.bucket != nil }

// MinTime returns the lowest timestamp that a query can return, in milliseconds, or math.MaxInt64
// if there are no samples.
func (l *LongTerm) MinTime() int64 {
	if l.bucket != nil && l.opts.CacheBytes != 0 {
		return l.OldestStored()
	}
	t, _ := l.repl.FSM.StartTime() // StartTime never fails.
	return t
}

// OldestStored is like MinTime, but includes the cluster's bucket even if this node does not read
// it. Thanos Query would otherwise skip the node for older times, and never see its error.
func (l *LongTerm) OldestStored() int64 {
	t, _ := l.repl.FSM.StartTime() // StartTime never fails.
	if l.bucket == nil && !l.repl.FSM.Settings().Bucket {
		return t
	}
	if c, err := l.catalog.Get(); err == nil && len(c.Blocks) > 0 {
		t = min(t, c.Blocks[0].MinTime)
	}
	return t
}

// externalLabels returns the external labels that are in effect in the cluster.
func (l *LongTerm) externalLabels() labels.Labels {
	return l.repl.Cluster.Settings.ExternalLabels(l.opts.FileLabels())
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
