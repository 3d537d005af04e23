// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// disk is where the blocks are, and reports what is wrong with it. It needs no lock.
type disk struct {
	opts   Options
	files  *blocks.Folder
	m      *metrics
	ctx    context.Context // ends with Interrupt or Close
	cancel context.CancelFunc
	gen    atomic.Uint64 // numbers memtables and imports

	floatEncoding atomic.Uint32 // see SetFloatEncoding

	kickScrub chan struct{} // see kick
}

// Interrupt ends flushes, merges and cleans that are under way, with an error, and lets none begin. Reads go on until
// Close, which is to follow.
func (d *disk) Interrupt() { d.cancel() }

// noteWriteError tells Options.OnWriteError of a write that the disk has failed.
func (d *disk) noteWriteError(err error) error {
	err = durable.MarkWrite(err)
	if errors.Is(err, durable.ErrWrite) {
		d.opts.OnWriteError(err)
	}
	return err
}

// noteReadError starts a scrub when a read has found damage, which TSDB tells by
// text only: the client gets the error, and the node finds out where it is.
func (d *disk) noteReadError(err error) error {
	if err != nil && strings.Contains(err.Error(), "checksum") {
		d.Scrub()
	}
	return err
}

// noteDamage passes err on, and has the node repair what is damaged.
func (d *disk) noteDamage(err error) error {
	if errors.Is(err, durable.ErrDamaged) {
		d.m.damaged.Set(1)
		d.opts.Logger.Error("A block on the disk is damaged", "err", err)
		d.opts.OnDamage(err)
	}
	return err
}

// Scrub has all blocks compared with their checksums at once, in the background.
// Options.OnDamage is told of what is wrong. Does nothing with Options.Manual.
func (d *disk) Scrub() { kick(d.kickScrub) }
