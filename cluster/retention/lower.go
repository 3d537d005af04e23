// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"log/slog"
	"time"

	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
)

// sizeLimit records the last cutoff that the size limit required, and the limit at that time. After
// a drop the blocks are within the limit again, so without the record the leader would lower the
// cutoff after every drop.
type sizeLimit struct {
	Cutoff int64 `json:"cutoff"`
	Bytes  int64 `json:"bytes"`
}

// binds reports whether the size limit has set the cutoff and has not been raised since. A limit
// that is a percentage of the disk varies slightly on some file systems, hence the margin of 1%.
func (s sizeLimit) binds(cutoff, bytes int64) bool {
	setCutoff := s.Cutoff >= cutoff
	raised := bytes > s.Bytes+s.Bytes/100
	return setCutoff && !raised
}

// recordSizeLimit keeps the sizeLimit record current. It runs before the cutoff is raised, so that
// a leader change between the two entries does not lose the record.
func (rc *controller) recordSizeLimit(ctx context.Context, v votes, bySize int64) error {
	bytes := v.settings().Size.AtLeast
	hasLimit := bytes > 0 && bytes != settings.Unlimited
	if !hasLimit {
		return nil
	}
	record := sizeLimit{Cutoff: bySize, Bytes: bytes}
	if record.Cutoff == storage.NoTime {
		_, recorded := load(rc.fsm, sizeLimitKey)
		if recorded {
			return nil
		}
		// Without a record, it is unknown which limit has set the cutoff.
		probablySetBySize := rc.fsm.Storage().BlocksSize() > bytes/2
		if probablySetBySize {
			record.Cutoff = rc.fsm.Cutoff()
		}
	}
	return store(ctx, rc, sizeLimitKey, &record)
}

// logSizeDrop logs that the size limit has dropped the samples in [from, to). That is routine, unless
// it is the first drop or the limit was lowered since the last one.
func (rc *controller) logSizeDrop(ctx context.Context, v votes, last sizeLimit, from, to int64) {
	level, bytes := slog.LevelInfo, v.settings().Size.AtLeast
	firstDrop := last.Bytes == 0 || last.Cutoff == storage.NoTime
	limitLowered := bytes < last.Bytes-last.Bytes/100
	if firstDrop || limitLowered {
		level = slog.LevelWarn
	}
	rc.logger.Log(ctx, level, "Dropped the oldest local samples because the retention size is exceeded; only a bucket or a backup can return them",
		"from", formatCutoff(from), "to", formatCutoff(to), "configured_bytes", bytes)
}

// lower lowers the cutoff if a majority has reported a retention that reaches further back.
func (rc *controller) lower(ctx context.Context, v votes) error {
	have, age := rc.fsm.Cutoff(), v.settings().Time.AtLeast
	hasCutoff, hasMajority := have != storage.NoTime, age > 0
	if !hasCutoff || !hasMajority {
		return nil
	}
	sizeExceeded := v.sizeCutoff() != storage.NoTime
	if sizeExceeded {
		return nil
	}
	want := storage.NoTime
	if age != settings.Unlimited {
		// timeCutoff uses the earlier of this node's and the cluster's clock. Using the later one
		// here keeps a wrong clock from moving the cutoff back and forth.
		_, never := rc.cluster.Newest()
		want = min(rc.fsm.MaxTime(), never.UnixMilli()) - time.Duration(age).Milliseconds()
	}
	if want+cutoffStep.Milliseconds() > have {
		return nil
	}
	size, recorded := load(rc.fsm, sizeLimitKey)
	if recorded && size.binds(have, v.settings().Size.AtLeast) {
		return nil
	}
	if _, err := rc.cluster.Requests.ProposeAsLeader(ctx, entry.EncodeLowerCutoff(want)); err != nil {
		return err
	}
	rc.logger.Info("Lowered the retention cutoff because the retention was raised; older blocks can be imported again",
		"from", formatCutoff(have), "to", formatCutoff(want))
	if !recorded {
		return nil
	}
	return store(ctx, rc, sizeLimitKey, &sizeLimit{Cutoff: storage.NoTime})
}

func formatCutoff(t int64) string {
	if t == storage.NoTime {
		return "none"
	}
	return timeutil.FormatMillis(t)
}
