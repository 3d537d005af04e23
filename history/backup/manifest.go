// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/oklog/ulid/v2"
	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	manifestSuffix = ".json"
	version        = 1
	// timeLayout formats the timestamp at the start of a backup's name, so that names sort by time.
	timeLayout = "20060102T150405Z"
	// checksumField is the last field of a manifest. It covers all bytes before it.
	checksumField = `,"sha256":"`
)

// Backup is the manifest of one backup.
type Backup struct {
	Version int `json:"version"`
	// Time is when the backup began. The backup contains every write acknowledged before then.
	Time      time.Time `json:"time"`
	ClusterID string    `json:"cluster_id"`
	Index     uint64    `json:"index"` // The Raft log index.
	// Terms identify the log that Index refers to. Older manifests have none.
	Terms     snapshot.Terms    `json:"terms,omitempty"`
	Labels    map[string]string `json:"external_labels"`
	Blocks    []Block           `json:"blocks"` // Sorted by time.
	Exemplars []Exemplars       `json:"exemplars,omitempty"`
	// Metadata is keyed by metric family.
	Metadata map[string][]v1.Metadata `json:"metadata,omitempty"`
	// LongTerm records the catalog of long-term storage. It is nil if the cluster had no bucket,
	// and in older manifests.
	LongTerm *client.LongTerm `json:"long_term,omitempty"`
	// RetentionPolicy has the cutoffs after the last export. The blocks may lack older samples.
	RetentionPolicy expiry.Policy `json:"retention_policy,omitempty"`
	// RuleGroups are the groups of the rules API.
	RuleGroups []rulestore.Group `json:"rule_groups,omitempty"`
	// Config is the pushed configuration, or nil. Only older manifests have its secrets.
	Config *config.Stored `json:"config,omitempty"`
	// Retention is the cluster's retention after the last export.
	Retention *client.Retention `json:"retention,omitempty"`
	// Holds name the earlier backups that pruning must keep for now.
	Holds []Hold `json:"holds,omitempty"`
	// SelfContained reports that Blocks include the samples of long-term storage.
	SelfContained bool `json:"self_contained,omitempty"`
	// Preliminary reports that the backup stands in for a self-contained one that is not complete yet.
	// The next backup of the cluster replaces it.
	Preliminary bool `json:"preliminary,omitempty"`
	// Gaps say which samples the cluster knew that it lacked. See incomplete.go.
	Gaps []string `json:"gaps,omitempty"`
	// LastDelete is the log index of the cluster's latest delete. Without a bucket, the manifest has no
	// selectors, because they could hold a value that is being erased.
	LastDelete uint64 `json:"last_delete,omitempty"`
	// Copied has a fingerprint of the long-term storage that went into a block, by its MinTime.
	Copied map[int64]string `json:"copied,omitempty"`

	name    string
	facts   map[ulid.ULID]blockFacts
	unknown unknownFields
}

// manifest is the stored form of a Backup.
type manifest struct {
	Backup
	Facts map[ulid.ULID]blockFacts `json:"block_facts,omitempty"`
}

// blockFacts let a backup and a restore check a block without reading it. Each is zero if unknown.
type blockFacts struct {
	// Series, Samples and Hash are the digest of the block's samples.
	Series  uint64 `json:"series,omitempty"`
	Samples uint64 `json:"samples,omitempty"`
	Hash    string `json:"hash,omitempty"`
	// MetaBytes is the size of meta.json.
	MetaBytes int64 `json:"meta_bytes,omitempty"`
}

// factsOf decodes the block x in dir.
func factsOf(ctx context.Context, dir string, x Block) (blockFacts, error) {
	d, err := digestOf(ctx, []string{dir}, x.timeRange())
	return blockFacts{Series: d.Series, Samples: d.Samples, Hash: d.Hash}, err
}

func (f blockFacts) digest(x Block) fsm.DigestRange {
	return fsm.DigestRange{TimeRange: x.timeRange(), Series: f.Series, Samples: f.Samples, Hash: f.Hash}
}

// Block is one block of a backup. Times are in milliseconds, and MaxTime is exclusive.
type Block struct {
	ULID    ulid.ULID `json:"ulid"`
	MinTime int64     `json:"min_time"`
	MaxTime int64     `json:"max_time"`
	Bytes   int64     `json:"bytes"`
}

func (x Block) timeRange() entry.TimeRange {
	return entry.TimeRange{Mint: x.MinTime, Maxt: x.MaxTime - 1}
}

// Exemplars are the exemplars of one series, as /api/v1/query_exemplars returns them.
type Exemplars = v1.ExemplarQueryResult

// newName returns a name that is unique even if several backups start in the same second.
func newName(t time.Time) string { return t.UTC().Format(timeLayout) + "-" + gossip.RandomID(4) }

// Name identifies the backup in its repository.
func (b *Backup) Name() string {
	if b.name == "" {
		return b.Time.UTC().Format(timeLayout)
	}
	return b.name
}

// String returns the name of the backup, and the ID and labels of its cluster.
func (b *Backup) String() string {
	return fmt.Sprintf("backup %s of cluster %s %s", b.Name(), b.ClusterID, labels.FromMap(b.Labels))
}

// Bytes returns the total size of the backup's blocks.
func (b *Backup) Bytes() (n int64) {
	for _, x := range b.Blocks {
		n += x.Bytes
	}
	return n
}

func (b *Backup) blockIDs() (ids []ulid.ULID) {
	for _, x := range b.Blocks {
		ids = append(ids, x.ULID)
	}
	return ids
}

// indexOf returns the index of the block with exactly the given time range, or -1.
func (b *Backup) indexOf(minTime, maxTime int64) int {
	i, found := slices.BinarySearchFunc(b.Blocks, minTime, func(x Block, t int64) int { return cmp.Compare(x.MinTime, t) })
	if !found || b.Blocks[i].MaxTime != maxTime {
		return -1
	}
	return i
}

// overlapping returns the blocks that overlap x.
func (b *Backup) overlapping(x Block) []Block {
	first := sort.Search(len(b.Blocks), func(i int) bool { return b.Blocks[i].MaxTime > x.MinTime })
	end := sort.Search(len(b.Blocks), func(i int) bool { return b.Blocks[i].MinTime >= x.MaxTime })
	return b.Blocks[first:end]
}

// hadBucket reports whether the cluster queried the blocks in LongTerm. The catalog outlives a
// bucket that is removed from the configuration.
func (b *Backup) hadBucket() bool {
	return b.LongTerm != nil && b.Retention.Bucket
}

// follows reports whether b is a backup of the same cluster as old, in the same or a later state.
// This defines which backups belong to a cluster. Neither the labels nor the cluster ID suffice: a
// replacement cluster has the labels of the lost one, and a disk clone also has its ID, but its log
// diverges.
func (b *Backup) follows(old *Backup) bool {
	switch {
	case !maps.Equal(b.Labels, old.Labels):
		return false
	case b.ClusterID != old.ClusterID:
		return gossip.Replaces(b.ClusterID, old.ClusterID)
	case b.Index < old.Index:
		return false
	}
	return len(old.Terms) == 0 || b.Terms.Shared(old.Index, old.Terms) == old.Index
}

// sharesLog reports whether the log indexes of o, which may be nil, can be compared with b.Index.
func (b *Backup) sharesLog(o *bucket.Origin) bool {
	if o == nil || o.Cluster != b.ClusterID && !gossip.Replaces(o.Cluster, b.ClusterID) {
		return false
	}
	return b.Terms.Shared(o.Index, o.Terms) >= min(b.Index, o.Index)
}

func checksumTrailer(body []byte) []byte {
	return fmt.Appendf(nil, `%s%x"}`, checksumField, sha256.Sum256(body))
}

func (r *Repository) writeManifest(ctx context.Context, b *Backup) error {
	return r.writeAs(ctx, b.Name()+manifestSuffix, b)
}

func (r *Repository) writeAs(ctx context.Context, object string, b *Backup) error {
	text, err := json.Marshal(manifest{*b, b.facts})
	if err != nil {
		return err
	}
	body := bytes.TrimSuffix(text, []byte("}"))
	return r.objects.Upload(ctx, object, bytes.NewReader(append(body, checksumTrailer(body)...)))
}

func readManifest(ctx context.Context, in objstore.BucketReader, name string) (*Backup, error) {
	text, err := readObject(ctx, in, name+manifestSuffix)
	var b *Backup
	if err == nil {
		b, err = parseManifest(text)
	}
	if err != nil {
		return nil, fmt.Errorf("read manifest of backup %s: %w", name, err)
	}
	b.name = name
	return b, nil
}

func parseManifest(text []byte) (*Backup, error) {
	var m struct {
		manifest
		Checksum string `json:"sha256"` // Absent from older manifests.
	}
	if err := json.Unmarshal(text, &m); err != nil {
		return nil, err
	}
	if m.Version > version {
		return nil, fmt.Errorf("format version %d needs a newer release of deucalion", m.Version)
	}
	if m.Version < 1 || m.Time.IsZero() {
		return nil, errors.New("version or time is missing")
	}
	if i := bytes.LastIndex(text, []byte(checksumField)); m.Checksum != "" && i >= 0 &&
		!bytes.HasPrefix(text[i:], checksumTrailer(text[:i])) {
		return nil, errors.New("checksum mismatch")
	}
	m.facts = m.Facts
	m.migrate()
	return &m.Backup, nil
}

func readObject(ctx context.Context, in objstore.BucketReader, name string) ([]byte, error) {
	r, err := in.Get(ctx, name)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}
