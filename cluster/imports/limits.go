// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/internal/timeutil"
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
	// OtherSeries is how long the retention policy keeps the series that match none of its rules, if
	// that is shorter than the retention time.
	OtherSeries time.Duration
	SizeBytes   int64
	Cutoff      int64 // See Retention.Cutoff.
	Bucket      bool
	// Chosen reports that a flag or the configuration file sets the retention time to DefaultRetention.
	Chosen bool
}

// IsDefault reports whether samples expire after DefaultRetention only because nobody has set a
// retention. A forgotten setting is no decision to drop history.
func (l Limits) IsDefault() bool {
	return !l.Bucket && !l.Chosen && cmp.Or(l.OtherSeries, l.Local) == DefaultRetention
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

// Check returns an error if an import of the blocks would leave out samples that the user has not
// chosen to lose. The blocks must be all those of the import.
func (l Limits) Check(blocks []Meta, now time.Time) error {
	raw := rawBlocks(blocks)
	_, end := timeRange(raw)
	pause := toleratedPause
	if end < now.Add(-toleratedPause-prometheusHeadSpan).UnixMilli() { // No Prometheus has just stopped.
		pause = 0
	}
	return errors.Join(
		cmp.Or(l.checkAllExpired(raw, now), l.checkDefault(raw, now, pause), l.checkSize(raw, now)),
		l.checkDownsampled(blocks, now),
	)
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

// checkDefault tolerates the expired samples of a Prometheus that has stopped at most pause ago.
func (l Limits) checkDefault(raw []Meta, now time.Time, pause time.Duration) error {
	// Under a policy, only the labels of a series tell whether the default applies to it.
	if !l.IsDefault() || l.OtherSeries != 0 {
		return nil
	}
	oldest, end := timeRange(raw)
	stoppedAt := min(max(end, now.Add(-pause).UnixMilli()), now.UnixMilli())
	deletedBefore := stoppedAt - (prometheusHeadSpan + DefaultRetention).Milliseconds()
	wouldBeDeleted := func(b Meta) bool { return b.MaxTime < deletedBefore }
	if oldest >= OldestUsual(now) && !slices.ContainsFunc(raw, wouldBeDeleted) {
		return nil
	}
	return fmt.Errorf("%w, which would drop the samples from %s to %s; set --storage.tsdb.retention.time on all nodes%s, %s",
		ErrDefaultRetention, timeutil.FormatMillis(oldest), timeutil.FormatMillis(l.oldestKept(now)), orInFile, orAcceptGaps)
}

// cutsEarly reports whether the replicated cutoff drops samples of the blocks that the retention time
// keeps.
func (l Limits) cutsEarly(raw []Meta, now time.Time) bool {
	oldest, _ := timeRange(raw)
	return !l.Bucket && l.Cutoff > max(oldest, l.oldestKept(now)+cutoffSlack.Milliseconds())
}

// checkSize finds the losses to the size limit that are certain. Report.CheckSizeLimit finds the others.
func (l Limits) checkSize(raw []Meta, now time.Time) error {
	if l.Bucket || l.SizeBytes == 0 {
		return nil
	}
	var bytes int64
	for _, b := range raw {
		if b.MinTime >= l.oldestKept(now) {
			bytes += b.Bytes
		}
	}
	const remedy = "raise --storage.tsdb.retention.size, " + orAcceptGaps
	switch {
	case l.cutsEarly(raw, now):
		return fmt.Errorf("the size limit drops the samples before %s; %s", timeutil.FormatMillis(l.Cutoff), remedy)
	case bytes > l.SizeBytes:
		return fmt.Errorf("the size limit drops the oldest samples, because the blocks have %d bytes and it allows %d; %s", bytes, l.SizeBytes, remedy)
	}
	return nil
}

// checkDownsampled fails for a downsampled block whose samples are in no raw block of the import.
// Thanos usually keeps downsampled blocks for longer than raw ones.
func (l Limits) checkDownsampled(blocks []Meta, now time.Time) error {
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
	return fmt.Errorf("samples from %s to %s are only in blocks that were downsampled by Thanos, such as %s, which cannot be imported; add the raw blocks, %s",
		timeutil.FormatMillis(oldest), timeutil.FormatMillis(end), lost[0].ULID, orAcceptGaps)
}
