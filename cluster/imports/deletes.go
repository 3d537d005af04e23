// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// errOvertaken means that the caller of an import must apply further deletes to its blocks.
var errOvertaken = errors.New("samples may have been deleted during their import, so it must be repeated without them")

// MissedDeletes returns the deletes that users have made after a log index. complete is false if the
// cluster no longer knows all of them.
func MissedDeletes(f *fsm.FSM, after uint64) (missed []storage.Deletion, complete bool, _ error) {
	changes, complete, err := UserDeletes(f, after)
	for _, x := range changes {
		missed = append(missed, x.Deletion)
	}
	return missed, complete, err
}

// UserDeletes is like MissedDeletes, but also returns the log index of each delete.
func UserDeletes(f *fsm.FSM, after uint64) (deletes []fsm.Change, complete bool, _ error) {
	list, complete := f.DeletesAfter(after)
	for _, logged := range list {
		decoded, err := entry.Decode(entry.KindDelete, logged.Payload, nil)
		if err != nil {
			return nil, false, fmt.Errorf("decode the delete at log index %d: %w", logged.Index, err)
		}
		d := decoded.(entry.Delete)
		// The state machine records deletes without an ID for samples that the retention has dropped.
		// A longer retention is meant to let those in again.
		if d.ID != "" {
			deletion := storage.Deletion{Mint: d.Mint, Maxt: d.Maxt, Selectors: d.Selectors}
			deletes = append(deletes, fsm.Change{Index: logged.Index, Deletion: deletion})
		}
	}
	return deletes, complete, nil
}

// checkDeletes returns an error if the state machine has applied a delete after DeletesApplied
// that may match samples of the blocks in dirs. Other deletes do not count, because a job that
// deletes regularly could otherwise keep a long import from ever finishing.
func (j *preparation) checkDeletes(ctx context.Context, dirs ...string) error {
	if j.opts.DeletesApplied == nil {
		return nil
	}
	missed, complete, err := MissedDeletes(j.fsm, *j.opts.DeletesApplied)
	switch {
	case err != nil:
		return err
	case !complete:
		return errOvertaken
	case len(missed) == 0:
		return nil
	}
	for _, dir := range dirs {
		if err := checkBlockAgainst(ctx, dir, missed); err != nil {
			return err
		}
	}
	return nil
}

func checkBlockAgainst(ctx context.Context, dir string, deletes []storage.Deletion) error {
	b, err := blockfile.Open(dir)
	if err != nil {
		return err
	}
	defer b.Close()
	for _, d := range deletes {
		q, err := blockfile.NewChunkQuerier(b, d.Mint, d.Maxt)
		if err != nil {
			return err
		}
		for _, matchers := range d.Selectors {
			set := q.Select(ctx, false, nil, slices.Clone(matchers)...)
			if set.Next() {
				err = errOvertaken
			}
			err = errors.Join(err, set.Err())
		}
		if err := errors.Join(err, q.Close()); err != nil {
			return err
		}
	}
	return nil
}

// guardAgainstDeletes checks the entry against all committed deletes, if DeletesApplied is set. It
// leaves the deletes between this check and the commit to the state machine.
func (j *preparation) guardAgainstDeletes(ctx context.Context) error {
	if j.opts.DeletesApplied == nil {
		return nil
	}
	checked, err := j.catchUp(ctx)
	if err != nil {
		return err
	}
	j.entry.DeletesChecked = checked
	var dirs []string
	for _, b := range j.entry.Blocks {
		dirs = append(dirs, b.Dir(j.path(j.entry.ID)))
	}
	return j.checkDeletes(ctx, dirs...)
}

// explainLate returns the reason why the state machine has ignored x.
func explainLate(x entry.Import) error {
	switch {
	case x.DeletesChecked == 0:
		return fsm.ErrTermOver
	case x.Term == 0:
		return errOvertaken
	}
	return fmt.Errorf("%w, or %w", fsm.ErrTermOver, errOvertaken)
}
