// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"os"
	"path/filepath"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// A fetch can need more disk space than is available. It starts only if the disk budget
// grants that space. If the disk fills up anyway, downloaded data is deleted first,
// because otherwise a partial download could keep the disk full and prevent the node from ever
// catching up. The next offer that fits starts from scratch. If the node's own outdated data is in
// the way, a rebuild removes it (rebuild.go).

// reserve replaces the reservation of the fetch with one for size bytes in dir. Bytes already in dir
// count as downloaded.
func (f *fetch) reserve(size int64, dir string) (err error) {
	f.space.Release()
	f.space, err = f.reserveFor(f.offer, max(0, size-durable.Size(dir)))
	f.space.Track(dir)
	return err
}

func (c *Fetcher) reserveFor(o *offer, bytes int64) (*diskbudget.Reservation, error) {
	return c.node.Reserve(bytes, c.shrinks(o))
}

// shrinks reports whether the offered blocks are smaller than this node's, as after a shorter
// retention or a cleanup that it has missed.
func (c *Fetcher) shrinks(o *offer) bool {
	var offered int64
	for _, b := range o.manifest.Blocks {
		if !b.IsMemtable() {
			offered += b.Bytes()
		}
	}
	return offered < c.node.BlockBytes()
}

// checkStillTooLarge returns an error if the disk is full and o would free nothing, or if o did not
// fit before and still does not. It avoids verifying the base snapshot again.
func (c *Fetcher) checkStillTooLarge(o *offer) error {
	if err := c.node.Full(); err != nil && !c.shrinks(o) {
		return err
	}
	p := c.Progress()
	if p == nil || !o.same(c.tooLarge) {
		return nil
	}
	space, err := c.reserveFor(o, max(p.FetchBytes, o.manifest.TableBytes()))
	space.Release()
	return err
}

// rejectTooLarge gives up on o for lack of disk space.
func (c *Fetcher) rejectTooLarge(o *offer, why error) {
	c.tooLarge = o
	c.discardDownloads(why)
	p := c.Progress()
	if p != nil {
		c.node.ReportShortage(Shortage{
			Leader: o.Node, Index: o.Index, MissingBytes: max(p.FetchBytes, o.manifest.TableBytes()), TotalBytes: o.manifest.Bytes(),
		})
	}
}

// discardDownloads deletes all downloaded data. It keeps the progress, so that the status shows how
// much is missing and why.
func (c *Fetcher) discardDownloads(why error) {
	c.leased.Store(nil)
	c.mu.Lock()
	c.ready, c.newest = nil, nil
	if c.progress != nil {
		c.progress.Err, c.progress.FetchedBytes = why.Error(), 0
	}
	c.mu.Unlock()
	if _, err := c.store.DropFetched(); err != nil {
		c.logger.Error("Failed to delete snapshot downloads", "err", err)
	}
}

// fullLocked is like Node.Full, but returns nil while the newest offer would free space.
func (c *Fetcher) fullLocked() error {
	if c.newest != nil && c.shrinks(c.newest) {
		return nil
	}
	return c.node.Full()
}

// DiskChanged notifies the Fetcher of a change in the disk level. It cancels the running fetch if
// the disk is full.
func (c *Fetcher) DiskChanged() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.fullLocked(); err != nil && c.cancel != nil {
		c.cancel(err)
	}
	c.Wake()
}

// discardIfDiskFull deletes staged snapshots if the disk is full.
func (c *Fetcher) discardIfDiskFull() {
	c.mu.Lock()
	full := c.fullLocked()
	c.mu.Unlock()
	if full == nil {
		return
	}
	if _, err := os.Stat(c.dir); err != nil {
		return
	}
	c.logger.Error("Disk is full; deleting snapshot downloads", "dir", c.dir)
	c.discardDownloads(full)
}

// minFreeToOpen is the disk space needed to open the FSM: its directories and first chunks.
const minFreeToOpen = 16 << 20

// ensureSpaceToOpen deletes downloaded data if there is not enough disk space to open the FSM.
func (s *Store) ensureSpaceToOpen() error {
	free, _, err := durable.DiskSpace(s.dir)
	if err != nil || free >= minFreeToOpen { // Package disk logs a warning if free space is unknown.
		return nil
	}
	s.logger.Warn("Disk is full; deleting snapshot downloads", "free", free)
	_, err = s.DropFetched()
	return err
}

// DropFetched deletes downloaded snapshots that have not been installed, and reports whether there
// were any. It must not be called while a fetch is running.
func (s *Store) DropFetched() (dropped bool, err error) {
	dir := filepath.Join(s.dir, incomingName)
	if _, err := os.Stat(dir); err != nil {
		return false, nil
	}
	return true, os.RemoveAll(dir)
}
