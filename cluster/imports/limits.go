// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// DefaultRetention is the retention time of a server on which none is configured.
const DefaultRetention = 15 * 24 * time.Hour

// A Prometheus with the default retention has some older samples, because it deletes only whole
// blocks, and measures its retention from the end of its newest block.
const (
	prometheusBlockSpan = DefaultRetention / 10
	prometheusHeadSpan  = 3 * time.Hour
	// toleratedPause is the time between the stop of that Prometheus and the import.
	toleratedPause = 24 * time.Hour
)

// cutoffSlack is how far the replicated cutoff may be ahead of the retention time without a cause,
// because it follows the leader's clock.
const cutoffSlack = time.Hour

const orInFile = " (storage.tsdb.retention.time in prometheus.yml overrides that flag)"

// ErrDefaultRetention means that samples would be dropped by a retention that nobody has chosen.
var ErrDefaultRetention = errors.New("the cluster has the default retention of 15d")

// Limits describe which samples a cluster keeps. A limit of 0 is no limit.
type Limits struct {
	// Local and InBucket are the retention times of the nodes and of object storage.
	Local, InBucket time.Duration
	Policy          expiry.Policy
	SizeBytes       int64
	Cutoff          int64 // See Retention.Cutoff.
	Bucket          bool
	// Chosen reports that a flag or the configuration file sets the retention time to DefaultRetention.
	Chosen bool
}

// IsDefault reports whether samples expire after DefaultRetention only because nobody has set a
// retention. A forgotten setting is no decision to drop history.
func (l Limits) IsDefault() bool {
	return !l.Bucket && !l.Chosen && cmp.Or(l.Policy.DefaultRetention(), l.Local) == DefaultRetention
}

// Longest returns how long the nodes or the bucket keep samples.
func (l Limits) Longest() time.Duration {
	switch {
	case !l.Bucket:
		return l.Local
	case l.InBucket == 0 || l.Local == 0:
		return 0
	}
	return max(l.InBucket, l.Local)
}

// oldestKept returns the time before which the retention times drop all samples.
func (l Limits) oldestKept(now time.Time) int64 {
	if l.Longest() == 0 {
		return math.MinInt64
	}
	return now.UnixMilli() - l.Longest().Milliseconds()
}

// OldestUsual returns the time of the oldest sample that a Prometheus with the default retention can
// have.
func OldestUsual(now time.Time) int64 {
	return now.Add(-toleratedPause - prometheusHeadSpan - DefaultRetention - prometheusBlockSpan).UnixMilli()
}

// Losses returns the losses that are certain before an import of the blocks, which must be all those
// of the import. Some may be nil. The error is for an import that no waiver makes useful.
func (l Limits) Losses(ctx context.Context, blocks []Meta, now time.Time) ([]*Loss, error) {
	raw := rawBlocks(blocks)
	if err := l.checkAllExpired(raw, now); err != nil {
		return nil, err
	}
	_, end := timeRange(raw)
	pause := toleratedPause
	if end < now.Add(-toleratedPause-prometheusHeadSpan).UnixMilli() { // No Prometheus has just stopped.
		pause = 0
	}
	byDefault, err := l.lossByDefault(ctx, raw, now, pause)
	return []*Loss{byDefault, l.lossBySize(ctx, raw, now), l.lossByDownsampling(blocks, now)}, err
}

func rawBlocks(blocks []Meta) []Meta {
	isSkipped := func(b Meta) bool { return b.isDownsampled() || b.MinTime >= b.MaxTime }
	return slices.DeleteFunc(slices.Clone(blocks), isSkipped)
}

// timeRange returns the time of the first sample, and the exclusive end of the last block.
func timeRange(blocks []Meta) (oldest, end int64) {
	oldest, end = math.MaxInt64, math.MinInt64
	for _, b := range blocks {
		oldest, end = min(oldest, b.MinTime), max(end, b.MaxTime)
	}
	return oldest, end
}

// checkAllExpired goes by the clock, because a cluster without recent samples has no cutoff yet. It
// would serve the blocks only until its next write.
func (l Limits) checkAllExpired(raw []Meta, now time.Time) error {
	_, end := timeRange(raw)
	if len(raw) == 0 || end > l.oldestKept(now) {
		return nil
	}
	remedy := "set a longer one on all nodes, such as --storage.tsdb.retention.time=100y" + orInFile
	if l.Bucket {
		remedy = "raise --objstore.retention on all nodes"
	}
	return fmt.Errorf("all samples are older than the retention, which reaches back to %s; %s", timeutil.FormatMillis(l.oldestKept(now)), remedy)
}

// lossByDefault tolerates the expired samples of a Prometheus that has stopped at most pause ago.
func (l Limits) lossByDefault(ctx context.Context, raw []Meta, now time.Time, pause time.Duration) (*Loss, error) {
	if !l.IsDefault() {
		return nil, nil
	}
	if l.Policy.DefaultRetention() != 0 {
		return l.lossOfOtherSeries(ctx, raw, now)
	}
	oldest, end := timeRange(raw)
	stoppedAt := min(max(end, now.Add(-pause).UnixMilli()), now.UnixMilli())
	deletedBefore := stoppedAt - (prometheusHeadSpan + DefaultRetention).Milliseconds()
	wouldBeDeleted := func(b Meta) bool { return b.MaxTime < deletedBefore || b.FromFile && b.MinTime < deletedBefore }
	if oldest >= OldestUsual(now) && !slices.ContainsFunc(raw, wouldBeDeleted) {
		return nil, nil
	}
	return DefaultRetentionLoss(describeBefore(ctx, raw, l.oldestKept(now))), nil
}

// lossOfOtherSeries finds the old samples that no rule of the retention policy keeps. It reads the
// blocks, because only the labels of a series tell whether the default applies to it.
func (l Limits) lossOfOtherSeries(ctx context.Context, raw []Meta, now time.Time) (*Loss, error) {
	var example labels.Labels
	count := func(cutoff int64) (total uint64, _ error) {
		for _, b := range raw {
			if b.MinTime >= cutoff {
				continue
			}
			n, err := blockfile.SamplesBefore(ctx, b.Dir, func(ls labels.Labels) int64 {
				i := l.Policy.Find(ls)
				if i >= 0 && !l.Policy[i].IsDefault() {
					return math.MinInt64
				}
				if example.IsEmpty() {
					example = ls.Copy()
				}
				return cutoff
			})
			if err != nil {
				return 0, fmt.Errorf("count the old samples of block %s: %w", b.ULID, err)
			}
			total += n
		}
		return total, nil
	}
	unusual, err := count(OldestUsual(now))
	if err != nil || unusual == 0 {
		return nil, err
	}
	cutoff := now.Add(-DefaultRetention).UnixMilli()
	dropped, err := count(cutoff)
	loss := DefaultRetentionLoss(fmt.Sprintf("%s before %s of the series that match no rule of its policy, such as %.200s",
		english.Plural(int(dropped), "sample", ""), timeutil.FormatMillis(cutoff), example))
	loss.Remedy = "add a rule or " + loss.Remedy
	return loss, err
}

// describeBefore describes the samples of the blocks that are older than cutoff.
func describeBefore(ctx context.Context, raw []Meta, cutoff int64) string {
	var dropped, total uint64
	for _, b := range raw {
		total += b.Stats.NumSamples
		switch {
		case b.MaxTime <= cutoff:
			dropped += b.Stats.NumSamples
		case b.MinTime < cutoff:
			part, _ := blockfile.CountSamples(ctx, b.Dir, b.MinTime, cutoff-1) // The import reports an unreadable block.
			dropped += part.Samples
		}
	}
	first := slices.MinFunc(raw, func(a, b Meta) int { return cmp.Compare(a.MinTime, b.MinTime) })
	text := fmt.Sprintf("%d of the %d samples, from %s to %s", dropped, total, timeutil.FormatMillis(first.MinTime), timeutil.FormatMillis(cutoff))
	if first.FromFile { // The user has never seen the block.
		return text
	}
	return text + ", such as those of block " + first.ULID
}

// CheckCutoff fails while the replicated cutoff has yet to follow a longer retention, and would drop
// samples of the blocks. That needs a retry, and no waiver.
func (l Limits) CheckCutoff(blocks []Meta, now time.Time) error {
	if l.SizeBytes != 0 || !l.cutsEarly(rawBlocks(blocks), now) {
		return nil
	}
	return fmt.Errorf("the longer retention is not in effect yet, so the nodes still drop the samples before %s; retry later", timeutil.FormatMillis(l.Cutoff))
}

// cutsEarly reports whether the replicated cutoff drops samples of the blocks that the retention time
// keeps.
func (l Limits) cutsEarly(raw []Meta, now time.Time) bool {
	oldest, _ := timeRange(raw)
	return !l.Bucket && l.Cutoff > max(oldest, l.oldestKept(now)+cutoffSlack.Milliseconds())
}

// lossBySize finds the losses to the size limit that do not depend on the stored blocks. See
// lossByEviction for the others.
func (l Limits) lossBySize(ctx context.Context, raw []Meta, now time.Time) *Loss {
	if l.Bucket || l.SizeBytes == 0 {
		return nil
	}
	if l.cutsEarly(raw, now) {
		return SizeLimitLoss(describeBefore(ctx, raw, l.Cutoff))
	}
	retained := slices.DeleteFunc(slices.Clone(raw), func(b Meta) bool { return b.MinTime < l.oldestKept(now) })
	var sizes []storage.BlockSize
	var bytes int64
	for _, b := range retained {
		sizes = append(sizes, storage.BlockSize{MaxTime: b.MaxTime, Bytes: b.Bytes})
		bytes += b.Bytes
	}
	cutoff, exceeded := storage.CutoffToFit(sizes, l.SizeBytes)
	if !exceeded {
		return nil
	}
	return SizeLimitLoss(fmt.Sprintf("at least %s, because the blocks have %s and it allows %s",
		describeBefore(ctx, raw, cutoff), humanize.IBytes(uint64(bytes)), humanize.IBytes(uint64(l.SizeBytes))))
}

// lossByDownsampling finds the downsampled blocks whose samples are in no raw block of the import.
// Thanos usually keeps downsampled blocks for longer than raw ones.
func (l Limits) lossByDownsampling(blocks []Meta, now time.Time) *Loss {
	inRaw := map[string]bool{}
	for _, b := range rawBlocks(blocks) {
		for _, id := range b.Compaction.Sources {
			inRaw[id] = true
		}
	}
	isMissing := func(id string) bool { return !inRaw[id] }
	var lost []Meta
	for _, b := range blocks {
		isUnwanted := !l.IsDefault() && b.MaxTime <= l.oldestKept(now)
		hasRaw := len(b.Compaction.Sources) > 0 && !slices.ContainsFunc(b.Compaction.Sources, isMissing)
		if b.isDownsampled() && !isUnwanted && !hasRaw {
			lost = append(lost, b)
		}
	}
	if len(lost) == 0 {
		return nil
	}
	oldest, end := timeRange(lost)
	return &Loss{
		Waiver: WaiverGaps,
		Cause: fmt.Errorf("samples from %s to %s are only in %s that Thanos has downsampled, such as %s, which cannot be imported",
			timeutil.FormatMillis(oldest), timeutil.FormatMillis(end), english.Plural(len(lost), "block", ""), lost[0].ULID),
		Remedy: "add the raw blocks",
	}
}
