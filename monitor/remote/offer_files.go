// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// The directory of an offer has the files of its block, and a marker for each endpoint that still
// needs samples. A marker that cannot be read counts the whole block as unsent.

// markerPrefix starts the name of each result of offer.marker.
const markerPrefix = "waiting-"

// lazyBlock opens the block of an offer when it is first read, because an open block takes memory, and
// a long outage has hundreds. The zero value is ready to use. Safe for concurrent use.
type lazyBlock struct {
	mu     sync.Mutex // Protects the fields below.
	block  *blockfile.Block
	closed bool
}

func (b *lazyBlock) open(dir string) (_ tsdb.BlockReader, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil, tsdb.ErrClosing
	}
	if b.block == nil {
		b.block, err = blockfile.Open(dir)
	}
	return b.block, err
}

// close waits for the readers of the block.
func (b *lazyBlock) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	if b.block != nil {
		_ = b.block.Close() // Nothing was written.
	}
}

// markerContent is the JSON in a marker.
type markerContent struct {
	protocol.OfferTerms
	protocol.OfferProgress
	Endpoint string `json:"endpoint"`
}

// marker returns the path of a file that exists until o is over for an endpoint.
func (o *offer) marker(id string) string {
	return filepath.Join(o.dir, fmt.Sprintf("%s%x", markerPrefix, xxhash.Sum64String(id)))
}

func (o *offer) writeMarker(id string) error {
	content, err := json.Marshal(markerContent{o.OfferTerms, *o.deliveries[id].progress.Load(), id})
	if err != nil {
		return err
	}
	return durable.ReplaceFile(o.marker(id), content)
}

// setProgress records what an endpoint still needs of o.
func (s *Shipper) setProgress(o *offer, id string, p protocol.OfferProgress) {
	o.deliveries[id].progress.Store(&p)
	err := o.writeMarker(id)
	if err != nil && !errors.Is(err, os.ErrNotExist) { // The offer may have just ended.
		s.opts.Logger.Warn("Cannot record the progress of sending merged samples; a restart may count them as unsent", "dir", o.dir, "err", err)
	}
}

// link links the files of a block into a new subdirectory of parent, and adds the markers.
func (o *offer) link(blockDir, parent string) error {
	files, err := imports.BlockFiles(blockDir)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(parent, 0o777); err != nil {
		return err
	}
	o.dir, err = os.MkdirTemp(parent, "merged-")
	if err != nil {
		return err
	}
	for _, file := range files {
		if err := durable.Link(filepath.Join(blockDir, file), filepath.Join(o.dir, file)); err != nil {
			return err
		}
	}
	o.bytes = durable.Size(o.dir)
	for id := range o.deliveries {
		if err := o.writeMarker(id); err != nil {
			return err
		}
	}
	return nil
}

func (s *Shipper) removeLinks(o *offer) {
	if err := os.RemoveAll(o.dir); err != nil {
		s.opts.Logger.Warn("Cannot remove a block of merged samples; the next restart removes it", "dir", o.dir, "err", err)
	}
}

// resumeOffers starts the offers that an earlier process has left in s.dir.
func (s *Shipper) resumeOffers() {
	entries, _ := os.ReadDir(s.dir) // It exists only after a merge.
	for _, entry := range entries {
		o := s.loadOffer(filepath.Join(s.dir, entry.Name()))
		if len(o.deliveries) == 0 {
			s.removeLinks(o)
			continue
		}
		if err := s.startOffer(o); err != nil {
			s.abandonOffer(o, err)
		}
	}
	_ = os.Remove(s.dir) // It stays if it has offers.
}

// loadOffer reads the offer in dir. It counts and logs the deliveries that it cannot read.
func (s *Shipper) loadOffer(dir string) *offer {
	o := &offer{dir: dir, bytes: durable.Size(dir), deliveries: map[string]*delivery{}}
	var metaErr error
	o.meta, metaErr = blocks.ReadMeta(dir)
	files, _ := os.ReadDir(dir) // removeLinks reports a directory that cannot be read.
	for _, file := range files {
		if !strings.HasPrefix(file.Name(), markerPrefix) || strings.HasSuffix(file.Name(), durable.TmpSuffix) {
			continue
		}
		path := filepath.Join(dir, file.Name())
		m := markerContent{OfferProgress: protocol.OfferProgress{Samples: int64(o.meta.Stats.NumSamples)}}
		content, err := os.ReadFile(path)
		err = errors.Join(err, metaErr, json.Unmarshal(content, &m))
		if err == nil {
			o.OfferTerms = m.OfferTerms
			o.addDelivery(m.Endpoint, m.OfferProgress)
			continue
		}
		s.metrics.unsent.Add(float64(m.Samples))
		s.opts.Logger.Warn("Cannot resume sending the merged samples of island mode to a remote-write endpoint",
			"from", time.UnixMilli(o.meta.MinTime).UTC(), "to", time.UnixMilli(o.meta.MaxTime).UTC(), "unsent_samples", m.Samples, "err", err)
		_ = os.Remove(path) // Otherwise the next start counts the samples again.
	}
	return o
}
