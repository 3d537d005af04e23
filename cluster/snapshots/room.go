// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshots

import (
	"os"
	"path/filepath"

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// A fetch may need more room than there is. It does not begin when it would not leave what the node leaves alone, and when the disk
// gets full all the same, all that it has brought goes first: a node that is behind on a full disk would otherwise be
// kept from ever catching up by what it has fetched for that. The next offer that fits begins anew.

// room tells whether size bytes fit, less those that are in dir already.
func (f *fetch) room(size int64, dir string) error {
	return f.node.Fits(f.store.dir, max(0, size-durable.Size(dir)))
}

// stillShort refuses an offer that has not fitted and fits no better now, without reading this disk once more.
func (c *Fetcher) stillShort(o *offer) error {
	p := c.Progress()
	if p == nil || !o.same(c.short) {
		return nil
	}
	return c.node.Fits(c.store.dir, max(p.FetchBytes, o.manifest.State.Size))
}

// giveWay removes everything that was ever fetched. The progress stays, so that the status tells what is missing.
func (c *Fetcher) giveWay(why error) {
	c.mu.Lock()
	c.ready, c.newest = nil, nil
	if c.progress != nil {
		c.progress.Err, c.progress.FetchedBytes = why.Error(), 0
	}
	c.mu.Unlock()
	if _, err := c.store.DropFetched(); err != nil {
		c.logger.Error("Cannot remove what was fetched of another node's snapshot", "err", err)
	}
}

// DiskChanged ends the fetch that runs when the disk has become too full.
func (c *Fetcher) DiskChanged() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.node.Full(); err != nil && c.cancel != nil {
		c.cancel(err)
	}
	c.Poke()
}

// yieldDisk removes, on a full disk, what waits to be installed: such a node takes no offer.
func (c *Fetcher) yieldDisk() {
	full := c.node.Full()
	if full == nil {
		return
	}
	if _, err := os.Stat(c.dir); err != nil {
		return
	}
	c.logger.Error("The disk is full: what was fetched of another node's snapshot is removed", "dir", c.dir)
	c.giveWay(full)
}

// leastRoom is what opening the state takes: directories, and the first chunks.
const leastRoom = 16 << 20

// roomToOpen drops what was fetched when the disk has not even room for opening the state.
func (s *Store) roomToOpen() error {
	free, _, err := durable.Room(s.dir)
	if err != nil || free >= leastRoom { // where it cannot be told, the disk's watcher warns
		return nil
	}
	s.logger.Warn("The disk is full: what was fetched of another node's snapshot is removed", "free", free)
	_, err = s.DropFetched()
	return err
}

// DropFetched removes what was fetched of other nodes' snapshots and not installed, and tells whether there was any.
// Nothing may be fetched meanwhile.
func (s *Store) DropFetched() (dropped bool, err error) {
	dir := filepath.Join(s.dir, incomingName)
	if _, err := os.Stat(dir); err != nil {
		return false, nil
	}
	return true, os.RemoveAll(dir)
}
