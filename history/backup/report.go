// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"fmt"

	"github.com/dustin/go-humanize/english"
	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// restoreReport collects what the parts of a restore have to tell the user.
type restoreReport struct {
	plan   Plan
	result Result
	// These failures are reported at the end, so that as much as possible is restored.
	skipped     []error // Blocks that could not be read.
	unconfirmed []error // Other reasons why the target may differ from the source.
	secrets     error   // Names the secrets that the configuration lacks.

	hasConflicts bool // See addConflict.
}

// addConflict records that the target has other samples than some of the sorted blocks.
func (r *restoreReport) addConflict(staged []*stagedBlock, cause string) {
	r.hasConflicts = true
	r.result.Gaps = append(r.result.Gaps, Gap{MinTime: staged[0].mint, MaxTime: staged[len(staged)-1].maxt + 1, Cause: cause})
}

// addGap records a block as a gap.
func (r *restoreReport) addGap(x bucket.Block, cause string) {
	r.result.Unchecked = append(r.result.Unchecked, Block{x.ULID, x.MinTime, x.MaxTime, x.Bytes()})
	r.result.Gaps = appendGap(r.result.Gaps, x, cause)
}

func (r *restoreReport) addUncounted(x bucket.Block, cause string) {
	r.result.Uncounted = appendGap(r.result.Uncounted, x, cause)
}

// appendGap adds a block to gaps. It extends the last gap if that is adjacent.
func appendGap(gaps []Gap, x bucket.Block, cause string) []Gap {
	if n := len(gaps); n > 0 {
		last := &gaps[n-1]
		if last.Cause == cause && last.MinTime <= x.MinTime && x.MinTime <= last.MaxTime {
			last.MaxTime, last.Blocks = max(last.MaxTime, x.MaxTime), append(last.Blocks, x.ULID)
			return gaps
		}
	}
	return append(gaps, Gap{x.MinTime, x.MaxTime, []ulid.ULID{x.ULID}, cause})
}

// gapsError returns an error for the gaps and the unreadable blocks, unless they are accepted.
func (r *restoreReport) gapsError(accepted bool) error {
	if accepted || len(r.result.Gaps)+len(r.skipped) == 0 {
		return nil
	}
	errs := []error{errors.New("the restore is incomplete; correct the causes below and restore again, or pass --accept-gaps")}
	for _, g := range r.result.Gaps {
		errs = append(errs, fmt.Errorf("possibly missing: %s", g))
	}
	if r.hasConflicts {
		errs = append(errs, errors.New("the source may be that of another cluster, so no exemplars, metadata or rule groups were restored; "+
			"to replace the stored samples, delete them and restore again with --ignore-later-deletes"))
	}
	b := r.plan.Backup
	if b != nil && b.Preliminary && len(r.result.Unchecked) > 0 {
		errs = append(errs, errors.New("this preliminary backup only refers to long-term storage; if that is lost, "+
			`also restore the newest self-contained backup that "deucalion backup list" shows, with --backup`))
	}
	if len(r.skipped) > 0 {
		errs = append(errs, fmt.Errorf("%s could not be read; repair the objects or choose another backup with --backup. "+
			"If the original cluster still runs, \"deucalion backup verify\" and then a new backup repair them:\n%w",
			english.Plural(len(r.skipped), "block", ""), errors.Join(r.skipped...)))
	}
	return errors.Join(errs...)
}
