// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// source provides the blocks of an import. Its stage function writes them to the subdirectories 0
// to n-1 of dir.
type source struct {
	stage   func(ctx context.Context, dir string) (n int, err error)
	trusted bool // See storage.PrepareImport.
}

// prepareBlocks validates and prepares the blocks from a source. It uploads samples older than
// before if the node has a bucket, and adds the blocks that extend past the retention cutoff to
// x.Blocks.
func (m *Importer) prepareBlocks(
	ctx context.Context, x *entry.Import, from source, before int64,
) (r *Report, installs []installedBlock, err error) {
	uploadDir := m.path(x.ID) + uploadSuffix
	defer func() {
		if err := os.RemoveAll(uploadDir); err != nil {
			m.logger.Error("Failed to remove the upload directory of an import", "dir", uploadDir, "err", err)
		}
	}()
	n, err := from.stage(ctx, uploadDir)
	if err != nil {
		return nil, nil, err
	}
	if err := os.Mkdir(m.path(x.ID), 0o755); err != nil {
		return nil, nil, err
	}
	safeUntil, maxTime := m.cluster.Newest()
	r = &Report{}
	skip := func(format string, args ...any) {
		r.Warnings = append(r.Warnings, fmt.Sprintf(format, args...))
		m.logger.Warn("Skipping a block of an import", "id", x.ID, "reason", r.Warnings[len(r.Warnings)-1])
	}
	for i := range n {
		src := filepath.Join(uploadDir, strconv.Itoa(i))
		foreign := readThanos(src)
		if foreign.Thanos.Downsample.Resolution > 0 {
			skip("block %s is skipped: it was downsampled by Thanos; import the raw blocks instead", foreign.ULID)
			continue
		}
		p, err := m.prepare(ctx, src, m.path(x.ID), maxTime, from.trusted)
		if errors.Is(err, storage.ErrImport) {
			return nil, nil, fmt.Errorf("%w: %w", ErrRejected, err)
		}
		if err != nil {
			return nil, nil, err
		}
		if p.MaxTime-1 > safeUntil.UnixMilli() {
			return nil, nil, fmt.Errorf("%w, and block %s is in the future according to one of the clocks: retry later or on another node",
				cluster.ErrClockOff, p.ULID)
		}
		cutoff := m.fsm.Cutoff()
		dir := filepath.Join(m.path(x.ID), p.ULID.String())
		// Preparing the blocks so far may have taken hours.
		before = max(before, cutoff+backfillMargin.Milliseconds())
		if err := m.checkBucket(foreign.ULID, p.MinTime, cutoff); err != nil {
			return nil, nil, fmt.Errorf("%w: %w", ErrRejected, err)
		}
		if m.uploadOld != nil && p.MinTime < before {
			if err := m.uploadOld(ctx, dir, before); err != nil {
				return nil, nil, err
			}
		}
		if p.MaxTime > cutoff {
			x.Blocks = append(x.Blocks, p.Files)
			installs = append(installs, installedBlock{name: foreign.ULID, dir: dir, report: len(r.Blocks), cutoff: cutoff})
		} else if err := os.RemoveAll(dir); err != nil {
			return nil, nil, err
		} else if m.uploadOld == nil {
			skip("block %s is skipped: it ends before the retention cutoff at %s; %s",
				foreign.ULID, formatTime(cutoff), raiseRetention)
			r.Expired += p.Samples
			continue
		}
		r.Samples += p.Samples
		r.Blocks = append(r.Blocks, Block{p.ULID.String(), p.MinTime, p.MaxTime, p.Series, p.Samples})
		if ls := foreign.labels(m.fsm.Settings().ExternalLabels); !ls.IsEmpty() {
			r.Warnings = append(r.Warnings, fmt.Sprintf("block %s: the Thanos external labels %s are not added to its series",
				foreign.ULID, ls))
			m.logger.Warn("Thanos external labels are not added to the series of an imported block",
				"id", x.ID, "block", foreign.ULID, "labels", ls)
		}
	}
	if len(r.Blocks) == 0 {
		return nil, nil, fmt.Errorf("%w: %s", ErrRejected, strings.Join(r.Warnings, "; "))
	}
	if len(x.Blocks) == 0 {
		return r, installs, os.RemoveAll(m.path(x.ID))
	}
	return r, installs, m.finish(*x)
}

// prepare prepares one block. TSDB panics on some corrupt files, so prepare converts panics to
// errors, which lets the caller clean up.
func (m *Importer) prepare(ctx context.Context, src, dst string, maxTime time.Time, trusted bool) (p storage.Prepared, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", storage.ErrImport, r)
		}
	}()
	return m.fsm.Storage().PrepareImport(ctx, src, dst, maxTime.UnixMilli(), trusted)
}

// thanosMeta holds the fields of meta.json that describe a block written by Thanos.
type thanosMeta struct {
	ULID   string
	Thanos struct {
		Labels     map[string]string
		Downsample struct{ Resolution int64 }
	}
}

// readThanos reads a block's Thanos metadata. It returns the zero value on error, because
// PrepareImport reports the problem.
func readThanos(dir string) (m thanosMeta) {
	b, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err != nil || json.Unmarshal(b, &m) != nil {
		return thanosMeta{}
	}
	return m
}

// labels returns the block's Thanos external labels, except for those that match the cluster's own.
func (m thanosMeta) labels(own labels.Labels) labels.Labels {
	own.Range(func(l labels.Label) {
		if m.Thanos.Labels[l.Name] == l.Value {
			delete(m.Thanos.Labels, l.Name)
		}
	})
	return labels.FromMap(m.Thanos.Labels)
}
