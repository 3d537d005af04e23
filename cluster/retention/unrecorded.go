// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"cmp"
	"time"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// A state from before 0.5.0 or from a salvage does not record the retention times. Only its
// samples and uploads reveal that a retention flag was forgotten on that occasion.

// cutoffLag is how far the cutoff may be behind after a restart with unchanged settings.
const cutoffLag = 2 * time.Hour

// cutoffFollows reports whether the cutoff is as high as a retention time required when the newest
// sample had the given time. Callers pass an early time, because the cutoff lags by the length of an
// outage once the first new sample arrives.
func cutoffFollows(f *fsm.FSM, age time.Duration, newest int64) bool {
	return newest != storage.NoTime && f.Cutoff() >= newest-age.Milliseconds()-cutoffLag.Milliseconds()
}

// awaitsUndoWindow reports whether the nodes should keep an earlier retention time until the state
// records it.
func awaitsUndoWindow(f *fsm.FSM, earlier time.Duration) bool {
	settings := f.Settings()
	bucketHasAll := settings.Bucket && cmp.Or(settings.BucketRetention, expiry.Forever) >= earlier
	return !bucketHasAll && !f.Storage().LowDisk()
}

// earlierAge returns the retention time under which f has kept its samples, if that is clearly longer
// than age. Otherwise it returns age.
func earlierAge(f *fsm.FSM, age time.Duration, now time.Time) time.Duration {
	if age == expiry.Forever || f.MaxTime() == storage.NoTime {
		return age
	}
	newest := time.UnixMilli(min(f.MaxTime(), now.UnixMilli()))
	oldest, _ := f.StartTime() // Never fails.
	cutoff := f.Cutoff()
	allWithinAge := oldest >= newest.Add(-age).Add(-cutoffLag).UnixMilli()
	switch {
	case allWithinAge:
		return age
	case cutoff == storage.NoTime:
		return expiry.Forever
	default:
		return newest.Sub(time.UnixMilli(cutoff)).Round(time.Hour)
	}
}

// withOverhang returns how old the samples of a Prometheus with the retention time age can be. It
// deletes only whole blocks, and may have been stopped for a day.
func withOverhang(age time.Duration) time.Duration {
	return age + min(age/10+24*time.Hour+cutoffLag, expiry.Forever-age)
}

// unrecordedTimes returns the times that were in effect before t.
func (rc *controller) unrecordedTimes(t expiry.Times) expiry.Times {
	sure, _ := rc.cluster.Newest()
	if rc.beganAt == storage.NoTime {
		// A new cluster keeps everything until its first push, which may lack the retention.
		mayDrop := rc.hasWaited && t.Bucket == 0 && t.Local != expiry.Forever
		if mayDrop && earlierAge(rc.fsm, withOverhang(t.Local), sure) == expiry.Forever {
			t.Local = expiry.Forever
		}
		return t
	}
	if !cutoffFollows(rc.fsm, t.Local, rc.beganAt) {
		t.Local = earlierAge(rc.fsm, t.Local, sure)
	}
	uploadedTo, hasUploaded, _ := kv.UploadPosition.Get(rc.fsm)
	uploadedRecently := hasUploaded && uploadedTo > rc.fsm.MaxTime()-t.UndoWindow.Milliseconds()
	switch {
	case rc.beganWith.Bucket:
		t.Bucket = max(t.Bucket, cmp.Or(rc.beganWith.BucketRetention, expiry.Forever))
	case t.Bucket == 0 && uploadedRecently: // The bucket was removed under an earlier leader.
		t.Bucket = expiry.Forever
	}
	return t
}
