// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// garbageSuffix marks a list of the blocks of a removed or abandoned backup. Only blocks on such a
// list, or in an expired lease, are ever removed. A block that is merely not in any manifest is
// kept, because it may belong to a lost manifest.
const garbageSuffix = ".garbage"

// Prune keeps newest and the keep-1 backups before it, and removes the older backups of the same
// cluster, except for those in newest.Holds. A backup with gaps never displaces a complete one.
//
// Prune returns the names of the removed backups. A backup or block that cannot be removed causes an
// error, but does not keep the others from being removed.
func (r *Repository) Prune(ctx context.Context, newest *Backup, keep int) (removed []string, err error) {
	if keep < 1 {
		return nil, errors.New("at least one backup must be kept")
	}
	l, err := r.List(ctx)
	if err != nil {
		return nil, err
	}
	// A concurrent run may have written its manifest and still be checking it.
	running, err := listNames(ctx, r.objects, runningSuffix)
	if err != nil {
		return nil, err
	}
	older := slices.DeleteFunc(l.Backups, func(b *Backup) bool {
		isOlder := b.Name() != newest.Name() && newest.follows(b)
		isRunning := slices.Contains(running, b.Name())
		return !isOlder || isRunning
	})
	// The ID of a recovered cluster sorts after the IDs that it replaces.
	slices.SortStableFunc(older, func(a, b *Backup) int {
		return cmp.Or(cmp.Compare(a.ClusterID, b.ClusterID), cmp.Compare(a.Index, b.Index))
	})
	var failed error
	for _, b := range surplus(append(older, newest), keep) {
		if winsTie(b, newest) {
			continue
		}
		h, held := newest.holdOn(b.Name())
		if held {
			r.logger.Warn("Keeping the last complete backup during the undo window; \"deucalion backup delete\" removes it earlier",
				"name", b.Name(), "reason", h.Reason, "until", timeutil.FormatMillis(h.Until.UnixMilli()))
			continue
		}
		if err := r.discard(ctx, b); err != nil {
			failed = cmp.Or(failed, err)
			continue
		}
		removed = append(removed, b.Name())
	}
	return removed, errors.Join(failed, r.collectGarbage(ctx))
}

// surplus returns the backups that at least keep later ones replace, oldest first like all. Only a
// complete backup replaces a complete one, because a schedule repeats a backup with gaps many times a
// day.
func surplus(all []*Backup, keep int) (replaced []*Backup) {
	var later, laterComplete int
	for _, b := range slices.Backward(all) {
		if laterComplete >= keep || b.isPartial() && later >= keep {
			replaced = append(replaced, b)
		}
		later++
		if !b.isPartial() {
			laterComplete++
		}
	}
	slices.Reverse(replaced)
	return replaced
}

// winsTie reports whether b stays although newest follows it. Two concurrent backups of an idle
// cluster have the same log position, so each follows the other. They must not remove each other.
func winsTie(b, newest *Backup) bool {
	samePosition := b.follows(newest)
	takenLater := cmp.Or(b.Time.Compare(newest.Time), cmp.Compare(b.Name(), newest.Name())) > 0
	return samePosition && takenLater
}

// Delete removes one backup of any cluster, even if its manifest is unreadable, and returns its
// full name.
func (r *Repository) Delete(ctx context.Context, name string) (string, error) {
	names, err := listNames(ctx, r.objects, manifestSuffix)
	if err == nil {
		name, err = resolveName(names, name)
	}
	if err != nil {
		return "", err
	}
	b, err := readManifest(ctx, r.objects, name)
	if err != nil {
		r.logger.Warn("Blocks that only this backup used will stay, because its manifest is unreadable", "err", err)
		b = &Backup{name: name}
	}
	if err := r.discard(ctx, b); err != nil {
		return "", err
	}
	return name, r.collectGarbage(ctx)
}

// discard removes a manifest. It records the blocks first, so that an interrupted prune can resume.
func (r *Repository) discard(ctx context.Context, b *Backup) error {
	if err := r.writeBlockList(ctx, b.Name()+garbageSuffix, b.blockIDs()); err != nil {
		return err
	}
	return r.deleteObject(ctx, b.Name()+manifestSuffix)
}

// collectGarbage removes the discarded blocks that no backup of any cluster needs, finished or not.
// It first discards the abandoned checkpoints, and those that are named in superseded.
func (r *Repository) collectGarbage(ctx context.Context, superseded ...string) error {
	own, err := r.acquire(ctx, newName(time.Now())+pruningSuffix)
	if err != nil {
		return err
	}
	defer own.release(ctx)

	running, killed, err := own.others(ctx, runningSuffix)
	if err != nil {
		return err
	}
	checkpoints, err := r.discardCheckpoints(ctx, own, running, superseded)
	if err != nil {
		return err
	}
	lists, err := r.garbageLists(ctx, own)
	lists = append(lists, killed...)
	if err != nil || len(lists) == 0 {
		return err
	}
	leased, err := r.readBlockLists(ctx, running)
	if err != nil {
		return err
	}
	l, err := r.List(ctx)
	if err != nil {
		return err
	}
	for _, err := range l.Unreadable {
		r.logger.Warn("Not removing any blocks, because a backup with an unreadable manifest may need them; "+
			"repair the manifest or remove it with \"deucalion backup delete\"", "err", err)
	}
	if len(l.Unreadable) > 0 {
		return nil
	}
	needed := map[ulid.ULID]bool{}
	for _, b := range slices.Concat(l.Backups, checkpoints) {
		for _, x := range b.Blocks {
			needed[x.ULID] = true
		}
		// Another process may be between the two steps of discard.
		lists = slices.DeleteFunc(lists, func(object string) bool { return object == b.Name()+garbageSuffix })
	}
	return r.sweep(ctx, own, lists, needed, leased)
}

// sweep removes the blocks on the garbage lists that are neither needed by a manifest nor leased.
// It then removes the lists that have been processed completely.
func (r *Repository) sweep(ctx context.Context, own *lease, lists []string, needed, leased map[ulid.ULID]bool) (err error) {
	garbage := map[ulid.ULID]bool{}
	var finished []string
	for _, object := range lists {
		blocks, err := r.readBlockList(ctx, object)
		if errors.Is(err, errUnavailable) {
			return err
		}
		if err != nil {
			r.logger.Warn("Dropping an unreadable list of discarded blocks; these blocks will stay", "err", err)
		}
		for _, id := range blocks {
			garbage[id] = !needed[id] && !leased[id]
		}
		// A running backup may end up not using a leased block, so the next prune must look again.
		onlyLeased := func(id ulid.ULID) bool { return leased[id] && !needed[id] }
		if !slices.ContainsFunc(blocks, onlyLeased) {
			finished = append(finished, object)
		}
	}
	maps.DeleteFunc(garbage, func(_ ulid.ULID, unused bool) bool { return !unused })
	step := progress.Begin(ctx, "Removing unused blocks", int64(len(garbage)), "blocks")
	defer step.End()
	mayRemove := func(id ulid.ULID) bool {
		if !garbage[id] || !own.held() {
			return false
		}
		step.Add(1)
		return true
	}
	if err := bucket.Remove(ctx, r.objects, mayRemove); err != nil {
		return fmt.Errorf("remove unused blocks: %w", err)
	}
	if !own.held() {
		return errors.New("the lease expired while unused blocks were being removed; the next prune will continue")
	}
	for _, object := range finished {
		err = errors.Join(err, r.deleteObject(ctx, object))
	}
	return err
}

// garbageLists returns the objects that list discarded blocks, and the leases of killed prunes.
func (r *Repository) garbageLists(ctx context.Context, own *lease) ([]string, error) {
	_, lists, err := own.others(ctx, pruningSuffix)
	if err != nil {
		return nil, err
	}
	names, err := listNames(ctx, r.objects, garbageSuffix)
	for _, name := range names {
		lists = append(lists, name+garbageSuffix)
	}
	return lists, err
}

func (r *Repository) readBlockLists(ctx context.Context, objects []string) (map[ulid.ULID]bool, error) {
	all := map[ulid.ULID]bool{}
	for _, object := range objects {
		blocks, err := r.readBlockList(ctx, object)
		if err != nil {
			return nil, err
		}
		for _, id := range blocks {
			all[id] = true
		}
	}
	return all, nil
}
