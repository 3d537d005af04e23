// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	maxImportBlocks = 1024
	// maxImportFiles bounds the files of an import: 512 MiB each, mostly.
	maxImportFiles = 1 << 16
)

// blockFile is what may be in a tar: the files of a block, below any directory. The block is the directory.
var blockFile = regexp.MustCompile(`^(.*/|)(meta\.json|index|tombstones|chunks/[0-9]{6})$`)

// source brings the blocks of an import into the directories 0 to n-1 below dir.
type source struct {
	bring   func(ctx context.Context, dir string) (n int, err error)
	trusted bool // see storage.PrepareImport
}

// take prepares the blocks of a source, and lists in x.Blocks those that reach past the cutoff.
func (m *Importer) take(ctx context.Context, x *entry.Import, from source, before int64) (r *Report, installs []kept, err error) {
	up := m.path(x.ID) + uploadSuffix
	defer func() {
		if err := os.RemoveAll(up); err != nil {
			m.logger.Error("Cannot remove what was uploaded", "dir", up, "err", err)
		}
	}()
	n, err := from.bring(ctx, up)
	if err != nil {
		return nil, nil, err
	}
	if err := os.Mkdir(m.path(x.ID), 0o755); err != nil {
		return nil, nil, err
	}
	sure, never := m.cluster.Newest()
	r = &Report{}
	leaveOut := func(format string, args ...any) {
		r.Warnings = append(r.Warnings, fmt.Sprintf(format, args...))
		m.logger.Warn("A block is not imported", "id", x.ID, "reason", r.Warnings[len(r.Warnings)-1])
	}
	for i := range n {
		src := filepath.Join(up, strconv.Itoa(i))
		foreign := readThanos(src)
		if foreign.Thanos.Downsample.Resolution > 0 {
			leaveOut("block %s is left out: Thanos has downsampled it; import the raw blocks", foreign.ULID)
			continue
		}
		p, err := m.prepare(ctx, src, m.path(x.ID), never, from.trusted)
		if errors.Is(err, storage.ErrImport) {
			return nil, nil, fmt.Errorf("%w: %w", ErrRefused, err)
		}
		if err != nil {
			return nil, nil, err
		}
		if p.MaxTime-1 > sure.UnixMilli() {
			return nil, nil, fmt.Errorf("%w, and block %s is in the future by one of the clocks: try again, or another node", cluster.ErrClockOff, p.ULID)
		}
		cutoff := m.fsm.Cutoff()
		dir := filepath.Join(m.path(x.ID), p.ULID.String())
		before = max(before, cutoff+oldMargin.Milliseconds()) // it may have taken hours until here
		if err := m.checkBucket(foreign.ULID, p.MinTime, cutoff); err != nil {
			return nil, nil, fmt.Errorf("%w: %w", ErrRefused, err)
		}
		if m.old != nil && p.MinTime < before {
			if err := m.old(ctx, dir, before); err != nil {
				return nil, nil, err
			}
		}
		if p.MaxTime > cutoff {
			x.Blocks = append(x.Blocks, p.Files)
			installs = append(installs, kept{name: foreign.ULID, dir: dir, report: len(r.Blocks), cutoff: cutoff})
		} else if err := os.RemoveAll(dir); err != nil {
			return nil, nil, err
		} else if m.old == nil {
			leaveOut("block %s is left out: it ends before %s, which is as far as the retention reaches; %s", foreign.ULID, formatTime(cutoff), raiseRetention)
			r.Expired += p.Samples
			continue
		}
		r.Samples += p.Samples
		r.Blocks = append(r.Blocks, Block{p.ULID.String(), p.MinTime, p.MaxTime, p.Series, p.Samples})
		if ls := foreign.labels(m.fsm.Settings().ExternalLabels); !ls.IsEmpty() {
			r.Warnings = append(r.Warnings, fmt.Sprintf("block %s: its series do not get the external labels %s that Thanos has noted", foreign.ULID, ls))
			m.logger.Warn("The series of an imported block do not get the external labels that Thanos has noted", "id", x.ID, "block", foreign.ULID, "labels", ls)
		}
	}
	if len(r.Blocks) == 0 {
		return nil, nil, fmt.Errorf("%w: %s", ErrRefused, strings.Join(r.Warnings, "; "))
	}
	if len(x.Blocks) == 0 {
		return r, installs, os.RemoveAll(m.path(x.ID))
	}
	return r, installs, m.finish(*x)
}

// prepare takes the panics that TSDB has for some broken files as refusals, so that nothing is left behind.
func (m *Importer) prepare(ctx context.Context, src, dst string, never time.Time, trusted bool) (p storage.Prepared, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", storage.ErrImport, r)
		}
	}()
	return m.fsm.Storage().PrepareImport(ctx, src, dst, never.UnixMilli(), trusted)
}

// thanosMeta is what meta.json says of a block that was in the object storage of Thanos.
type thanosMeta struct {
	ULID   string
	Thanos struct {
		Labels     map[string]string
		Downsample struct{ Resolution int64 }
	}
}

// readThanos returns the zero value for a file that cannot be read: PrepareImport tells why.
func readThanos(dir string) (m thanosMeta) {
	b, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err != nil || json.Unmarshal(b, &m) != nil {
		return thanosMeta{}
	}
	return m
}

// labels are those that Thanos keeps beside the series, without the cluster's own.
func (m thanosMeta) labels(own labels.Labels) labels.Labels {
	own.Range(func(l labels.Label) {
		if m.Thanos.Labels[l.Name] == l.Value {
			delete(m.Thanos.Labels, l.Name)
		}
	})
	return labels.FromMap(m.Thanos.Labels)
}

// unpack puts the n blocks of the tar into directories named 0 to n-1.
func (m *Importer) unpack(ctx context.Context, dir string, tarball io.Reader) (n int, err error) {
	blocks := map[string]int{}
	if tarball, err = unzipped(tarball); err != nil {
		return 0, err
	}
	in := tar.NewReader(wholeTar{tarball})
	for files := 0; ; {
		h, err := in.Next()
		if err == io.EOF {
			break
		}
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return 0, errTarCut
		}
		if errors.Is(err, tar.ErrHeader) && files == 0 {
			return 0, fmt.Errorf("%w: this is no tar, also not one compressed by gzip", ErrRefused)
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return 0, fmt.Errorf("%w: read tar: %w", ErrRefused, err)
		}
		if h.Typeflag == tar.TypeDir {
			continue
		}
		name := path.Clean(h.Name)
		parts := blockFile.FindStringSubmatch(name)
		if h.Typeflag != tar.TypeReg || parts == nil || !filepath.IsLocal(filepath.FromSlash(name)) {
			return 0, fmt.Errorf("%w: %q is not a file of a block", ErrRefused, h.Name)
		}
		k, known := blocks[parts[1]]
		if !known {
			k = len(blocks)
			blocks[parts[1]] = k
		}
		if files++; files > maxImportFiles || len(blocks) > maxImportBlocks {
			return 0, fmt.Errorf("%w: more than %d blocks or %d files", ErrRefused, maxImportBlocks, maxImportFiles)
		}
		if err := m.cluster.Fits(m.dir, 2*min(h.Size, math.MaxInt64/4)); err != nil { // it is written anew; a hole in a tar has any size
			return 0, err
		}
		if err := unpackFile(filepath.Join(dir, strconv.Itoa(k), filepath.FromSlash(parts[2])), in, h.Size); err != nil {
			return 0, err
		}
	}
	if _, err := io.Copy(io.Discard, tarball); err != nil { // what tar pads to a whole record
		return 0, fmt.Errorf("%w: read tar: %w", ErrRefused, err)
	}
	if len(blocks) == 0 {
		return 0, fmt.Errorf("%w: no block in the tar", ErrRefused)
	}
	return len(blocks), nil
}

// unzipped reads a tar that may have been compressed by gzip, as most are that people keep.
func unzipped(r io.Reader) (io.Reader, error) {
	in := bufio.NewReader(r)
	if magic, _ := in.Peek(2); string(magic) != "\x1f\x8b" {
		return in, nil
	}
	out, err := gzip.NewReader(in)
	if err != nil {
		return nil, fmt.Errorf("%w: read gzip: %w", ErrRefused, err)
	}
	return out, nil
}

var errTarCut = fmt.Errorf("%w: the tar is cut off", ErrRefused)

// wholeTar makes the end of the stream an error for a tar.Reader. A tar ends with two blocks of zeros, after which that
// reads no more; but it takes a stream that ends between two files, or in their padding, for a whole tar, too.
type wholeTar struct{ r io.Reader }

func (w wholeTar) Read(p []byte) (int, error) {
	n, err := w.r.Read(p)
	if err != io.EOF {
		return n, err
	}
	if n > 0 {
		return n, nil
	}
	return 0, io.ErrUnexpectedEOF
}

func unpackFile(name string, in io.Reader, size int64) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%w: %s is twice in the tar", ErrRefused, filepath.Base(name))
	}
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, in, size)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errTarCut
	}
	return errors.Join(err, f.Close())
}
