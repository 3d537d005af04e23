// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"time"

	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// A restore must not undo a delete that came after its backup. Besides the owner records beside the
// blocks that it reads (longterm.go), it therefore asks everything else that may have survived: the
// source's bucket, the newer backups, and the target cluster.

const orIgnoreDeletes = "pass --ignore-later-deletes, and then repeat the deletes that you intended"

// findLaterDeletes adds the deletes that can be known before the target has its configuration.
func (s *restoreSource) findLaterDeletes(ctx context.Context) error {
	if err := s.addDeletesOfTarget(ctx); err != nil {
		return err
	}
	switch {
	case s.backup == nil && s.opts.IgnoreLaterDeletes && len(s.later.InheritedMasks) == 0:
		return fmt.Errorf("%w: --ignore-later-deletes needs a backup from before the deletes, but --from has no backup of the source cluster", errRefused)
	case s.backup == nil, s.opts.IgnoreLaterDeletes:
		return nil
	}
	s.addDeletesOfRecord(ctx)
	return s.addDeletesOfNewerBackups(ctx)
}

// addDeletesOfTarget adds the target's own deletes. It fails if the target is the source cluster, and
// may have forgotten one, as it does in order to erase a value.
func (s *restoreSource) addDeletesOfTarget(ctx context.Context) error {
	b, state := s.backup, s.target.state
	position := s.target.position()
	since, isSource := b.sharedWith(position)
	h, err := s.target.node.readHistory(ctx, url.Values{
		"deletes": {"true"}, "since": {strconv.FormatUint(since, 10)}, "partitions": {"false"}, "start": {"0"}, "end": {"0"},
	})
	if err != nil {
		return err
	}
	hasForgotten := isSource && !h.AllDeletesKnown && *h.LastDelete > since
	if hasForgotten && !s.opts.IgnoreLaterDeletes && !b.masksAreComplete(h) {
		return fmt.Errorf("%w: the cluster no longer knows all deletes since the backup, as after a tombstone cleanup, "+
			"so the restore could bring deleted samples back; choose a newer backup, or %s", errRefused, orIgnoreDeletes)
	}
	var deletes []bucket.Mask
	if state.LongTerm != nil { // These come first, because they have a time.
		deletes = slices.Clone(state.LongTerm.Deletes)
	}
	for _, m := range h.Deletes {
		m.Time = math.MaxInt64
		deletes = append(deletes, m)
	}
	s.addDeletesAt(position, deletes)
	return nil
}

// position returns the end of the target's log.
func (t *restoreTarget) position() *bucket.Origin {
	return &bucket.Origin{Cluster: t.state.ClusterID, Index: t.state.Index, Terms: t.state.Terms}
}

// masksAreComplete reports whether the catalog of the source cluster, whose state is h, must still have
// every delete since the backup. A mask is kept at least for the deletion delay.
func (b *Backup) masksAreComplete(h *client.History) bool {
	delay := max(*h.Retention.UndoWindow, expiry.MinDeletionDelay)
	return b.hadBucket() && h.Retention.Bucket && time.Since(b.Time) < delay
}

// sharedWith returns the log index up to which the backup, which may be nil, reflects the log that
// ends at o. isSource is false if that is the log of another cluster.
func (b *Backup) sharedWith(o *bucket.Origin) (index uint64, isSource bool) {
	if b == nil {
		return 0, false
	}
	isRecovery := gossip.Replaces(o.Cluster, b.ClusterID) || gossip.Replaces(b.ClusterID, o.Cluster)
	switch {
	case o.Cluster != b.ClusterID && !isRecovery:
		return 0, false
	case len(b.Terms) == 0:
		return b.Index, true
	}
	return o.Terms.Shared(b.Index, b.Terms), true
}

// addDeletesAt adds those deletes of the log that ends at o which the backup does not reflect.
func (s *restoreSource) addDeletesAt(o *bucket.Origin, deletes []bucket.Mask) {
	since, isSource := s.backup.sharedWith(o)
	continuesBackup := isSource && since == s.backup.Index
	for _, m := range deletes {
		if m.Index <= since {
			continue
		}
		if !continuesBackup { // The indexes of another log mean nothing here, so the time decides.
			m.Record = "cluster " + o.Cluster
		}
		s.addLater(m)
	}
}

// addLater adds a delete after the backup, unless it is known. One without a Record is in the log of
// the backup.
func (s *restoreSource) addLater(m bucket.Mask) {
	applied := &s.longTerm.recovered.Catalog
	lists := []*[]bucket.Mask{&s.later.Masks, &applied.Masks}
	if m.Record != "" {
		lists = []*[]bucket.Mask{&s.later.InheritedMasks, &applied.InheritedMasks}
	}
	isSame := func(x bucket.Mask) bool { return x.Index == m.Index && (m.Record == "" || x.Record == m.Record) }
	if slices.ContainsFunc(*lists[0], isSame) {
		return
	}
	if s.opts.IgnoreLaterDeletes {
		lists = lists[:1]
	}
	for _, list := range lists {
		*list = append(*list, m)
	}
}

// addDeletesOfRecord reads the owner record of a source whose backup needs no block of long-term
// storage, so that locate has not looked for the bucket.
func (s *restoreSource) addDeletesOfRecord(ctx context.Context) {
	b := s.backup
	isNeeded := b.hadBucket() && !s.hasRecord() && b.ClusterID != s.target.state.ClusterID
	if !isNeeded || s.opts.LongTerm != nil || len(s.references) > 0 {
		return
	}
	for _, file := range s.bucketFiles() {
		if !isRegularFile(file) {
			continue
		}
		recorded, err := s.readRecords(ctx, file)
		if err != nil {
			s.opts.Logger.Warn("Cannot read the deletes that long-term storage has recorded", "file", file, "err", err)
			continue
		}
		if recorded.HasRecord {
			s.addRecorded(slices.Concat(recorded.Catalog.Masks, recorded.Catalog.InheritedMasks))
			s.hasRecordedDeletes = true
			return
		}
	}
}

// readRecords reads the owner records, but no blocks, of the bucket that a file describes.
func (s *restoreSource) readRecords(ctx context.Context, file string) (*shipper.Recovered, error) {
	in, err := bucket.OpenPath(file)
	if err != nil {
		return nil, err
	}
	l, err := s.examine(ctx, retryingBucket{in, s.opts.Logger}, &bucket.Contents{})
	return l.recovered, err
}

// addRecorded adds those deletes of owner records that came after the backup.
func (s *restoreSource) addRecorded(deletes []bucket.Mask) {
	b := s.backup
	for _, m := range deletes {
		ofSource := m.Record == "" || shipper.IsRecordOf(m.Record, b.ClusterID)
		hasIndex := func(x bucket.Mask) bool { return x.Index == m.Index }
		isInBackup := ofSource && b.LongTerm != nil && slices.ContainsFunc(b.LongTerm.Deletes, hasIndex)
		switch {
		case ofSource && m.Index > b.Index: // The clocks of two machines need not decide.
			m.Record = ""
			s.addLater(m)
		case m.Record != "" && !isInBackup && m.Time > b.Time.UnixMilli():
			s.addLater(m)
		}
	}
}

// addDeletesOfNewerBackups adds the deletes that the later manifests of the source cluster record. Only
// a backup that was chosen by its name can have any.
func (s *restoreSource) addDeletesOfNewerBackups(ctx context.Context) error {
	if s.opts.Name == "" {
		return nil
	}
	l, err := s.repo.List(ctx)
	if err == nil {
		err = l.unavailable()
	}
	if err != nil {
		return err
	}
	for _, listed := range l.Backups {
		isNewer := listed.follows(s.backup) && !s.backup.follows(listed)
		if !isNewer {
			continue
		}
		if !listed.Retention.Bucket {
			if err := s.checkUnlistedDeletes(listed); err != nil {
				return err
			}
			continue
		}
		newer, err := readManifest(ctx, s.repo.objects, listed.Name()) // List omits the deletes.
		if s.repo.notFound(err) {
			continue
		}
		if err != nil {
			return err
		}
		if newer.LongTerm != nil {
			s.addDeletesAt(&bucket.Origin{Cluster: newer.ClusterID, Index: newer.Index, Terms: newer.Terms}, newer.LongTerm.Deletes)
			s.addRecorded(newer.LongTerm.Inherited)
		}
	}
	return nil
}

// checkUnlistedDeletes fails if a newer backup proves a later delete that the target cannot know.
func (s *restoreSource) checkUnlistedDeletes(newer *Backup) error {
	knownToTarget, _ := newer.sharedWith(s.target.position())
	if newer.LastDelete <= max(s.backup.Index, knownToTarget) {
		return nil
	}
	return fmt.Errorf("%w: samples were deleted between this backup and backup %s, "+
		"so the restore could bring them back; choose a newer backup, or %s", errRefused, newer.Name(), orIgnoreDeletes)
}

// findInheritedDeletes adds the deletes that the target has inherited from its bucket, which this
// machine may be unable to read. They depend on its external labels, so it must have its configuration.
func (s *restoreSource) findInheritedDeletes(ctx context.Context) error {
	b, node := s.backup, s.target.node
	if b == nil || s.opts.IgnoreLaterDeletes || !s.target.hasBucket() {
		return nil
	}
	h, err := node.readState(ctx, client.Partition{})
	if err != nil {
		return err
	}
	replacesSource := b.hadBucket() && b.ClusterID != h.ClusterID && maps.Equal(b.Labels, h.Labels)
	if replacesSource && !s.hasRecord() && !s.hasRecordedDeletes {
		// The call returns once the target has read the owner records for its current labels.
		if err := s.target.inherit(ctx, b, nil); err != nil {
			return fmt.Errorf("no samples were restored, because the deletes that the cluster's bucket records are unknown: %w; "+
				"restore again once the cluster reaches its bucket, or %s", err, orIgnoreDeletes)
		}
	}
	h, err = node.readHistory(ctx, url.Values{"partitions": {"false"}})
	if err == nil && h.LongTerm != nil {
		s.addRecorded(h.LongTerm.Inherited)
	}
	return err
}

// entryOf describes a block of the backup like one of long-term storage, for the choice of its deletes.
func (s *restoreSource) entryOf(x Block) bucket.Block {
	return bucket.Block{
		ULID: x.ULID, MinTime: x.MinTime, MaxTime: x.MaxTime, Owner: bucket.Foreign, Index: s.backup.Index, Written: s.backup.Time.UnixMilli(),
	}
}

// deletesIn returns the deletes that the restore applies to a block range.
func (s *restoreSource) deletesIn(p blockRange) bucket.Deletes {
	switch {
	case p.longTerm:
		return s.deletes(p.entry)
	case s.opts.IgnoreLaterDeletes:
		return nil
	}
	return s.later.Hiding(s.entryOf(p.block))
}

// wantedExemplars returns the exemplars of the backup that neither Restore.Until nor a delete excludes.
func (s *restoreSource) wantedExemplars() (wanted []Exemplars) {
	deletes := s.deletesIn(fullRange(Block{MinTime: math.MinInt64, MaxTime: math.MaxInt64}, false))
	for _, x := range s.backup.Exemplars {
		hidden := deletes.Hidden(labelsOf(x.SeriesLabels), math.MinInt64, math.MaxInt64)
		x.Exemplars = slices.DeleteFunc(slices.Clone(x.Exemplars), func(e v1.Exemplar) bool {
			at := int64(e.Timestamp)
			return at > s.opts.until() || slices.ContainsFunc(hidden, func(i tombstones.Interval) bool { return i.InBounds(at) })
		})
		wanted = append(wanted, x)
	}
	return wanted
}

func labelsOf(set model.LabelSet) labels.Labels {
	b := labels.NewScratchBuilder(len(set))
	for name, value := range set {
		b.Add(string(name), string(value))
	}
	b.Sort()
	return b.Labels()
}
