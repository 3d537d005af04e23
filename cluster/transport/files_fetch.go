// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v7"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	// PartSuffix is the suffix of partially downloaded files.
	PartSuffix = ".part"

	// Bounds of the exponential backoff between failed attempts.
	retryMin = 100 * time.Millisecond
	retryMax = 5 * time.Second
)

// ErrChecksumMismatch is returned when a file fails its checksum in two consecutive downloads,
// which means that the source's copy is corrupt.
var ErrChecksumMismatch = errors.New("wrong checksum")

// Streamer streams large responses from other nodes; see RPC.Stream.
type Streamer interface {
	Stream(ctx context.Context, node, path string, q url.Values) (io.ReadCloser, error)
}

// FileSource is a set of files on another node.
type FileSource struct {
	From Streamer
	Node string
	Kind string // Kind and ID identify the set.
	ID   string
	// Patience is how long a failing fetch is retried without receiving any data. Zero disables
	// retries.
	Patience time.Duration
	// Failed is called before each retry.
	Failed func(err error, wait time.Duration)
}

// ProgressFunc is a progress callback. n is the number of bytes just received, and have is the
// total on disk. n is 0 when bytes from an earlier attempt are reported.
type ProgressFunc func(n int, have int64)

// open streams a file of the set, starting at offset.
func (s FileSource) open(ctx context.Context, path string, offset int64) (io.ReadCloser, error) {
	return s.From.Stream(ctx, s.Node, FilePath, s.query(path, offset))
}

func (s FileSource) query(path string, offset int64) url.Values {
	return url.Values{"kind": {s.Kind}, "id": {s.ID}, "path": {path}, "offset": {strconv.FormatInt(offset, 10)}}
}

// Touch renews the lease on the set without transferring data. size must be the size of the file at
// path.
func (s FileSource) Touch(ctx context.Context, path string, size int64) error {
	r, err := s.open(ctx, path, size)
	if err != nil {
		return err
	}
	return r.Close()
}

// Release ends the lease on the set, unless another node is fetching it too. It takes the same
// arguments as Touch.
func (s FileSource) Release(ctx context.Context, path string, size int64) error {
	q := s.query(path, size)
	q.Set(releaseParam, "true")
	r, err := s.From.Stream(ctx, s.Node, FilePath, q)
	if err != nil {
		return err
	}
	return r.Close()
}

// FetchBlocks downloads blocks from the set's subdirectory under into dir. Progress is reported
// cumulatively over all files.
func (s FileSource) FetchBlocks(ctx context.Context, under string, blocks []blocks.Files, dir string, report ProgressFunc) error {
	var before int64 // Total size of the completed files.
	for _, b := range blocks {
		for _, x := range b.Files {
			name := filepath.Join(dir, b.ULID.String(), filepath.FromSlash(x.Path))
			err := s.Fetch(ctx, blockFile(under, b, x), x, name, func(n int, have int64) { report(n, before+have) })
			if err != nil {
				return err
			}
			before += x.Size
		}
	}
	return nil
}

// Fetch downloads the file at path, whose size and checksum are given by x, to the local file name.
// It does nothing if that file is already correct. It returns ErrGone if the source no longer
// has the set.
func (s FileSource) Fetch(ctx context.Context, path string, x blocks.File, name string, report ProgressFunc) error {
	tracker := progress.From(ctx)
	last := time.Now() // When data was last received.
	pauses := progress.Doubling(retryMin, retryMax)
	err := progress.RetryLoop(ctx, pauses, func() error {
		err := s.attempt(ctx, path, x, name, func(n int, have int64) {
			if n > 0 {
				last = time.Now()
				pauses.Reset()
				tracker.Tick()
			}
			report(n, have)
		})
		if ctx.Err() != nil || errors.Is(err, ErrGone) || errors.Is(err, ErrChecksumMismatch) || IsFull(err) ||
			time.Since(last) >= s.Patience {
			return backoff.Permanent(err)
		}
		return err
	}, s.Failed)
	if err != nil {
		return fmt.Errorf("%s from node %s: %w", path, s.Node, err)
	}
	tracker.Tick()
	return nil
}

// IsFull reports whether err indicates insufficient disk space.
func IsFull(err error) bool {
	return errors.Is(err, durable.ErrDiskFull) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

func (s FileSource) attempt(ctx context.Context, path string, x blocks.File, name string, report ProgressFunc) error {
	same, err := alreadyDownloaded(name, x)
	if same {
		report(0, x.Size)
	}
	if same || err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	err = s.download(ctx, path, x, name, report)
	// The corruption may be in the partial file from an earlier attempt.
	if errors.Is(err, ErrChecksumMismatch) {
		err = s.download(ctx, path, x, name, report)
	}
	return err
}

// alreadyDownloaded reports whether the file at name matches x. A file that does not match is
// corrupt or belongs to another set, and is deleted. Other failures are returned.
func alreadyDownloaded(name string, x blocks.File) (bool, error) {
	err := blocks.File{Path: filepath.Base(name), Size: x.Size, CRC32C: x.CRC32C}.CheckFile(filepath.Dir(name))
	if err == nil || durable.IsSystemError(err) {
		return err == nil, err
	}
	if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return false, err
	}
	return false, nil
}

// PartOf returns the path of the partial download of x, whose final path is name.
func PartOf(name string, x blocks.File) string {
	return fmt.Sprintf("%s.%08x%s", name, x.CRC32C, PartSuffix)
}

// download completes the partial file, and renames it once it has been verified and synced.
func (s FileSource) download(ctx context.Context, path string, x blocks.File, name string, report ProgressFunc) error {
	part := PartOf(name, x)
	out, err := durable.OpenOrCreate(part)
	if err != nil {
		return err
	}
	sum := crc32.New(durable.Castagnoli)
	err = s.appendMissing(ctx, path, x, out, sum, report)
	if err == nil && sum.Sum32() != x.CRC32C {
		err = fmt.Errorf("%w: %08x, want %08x", ErrChecksumMismatch, sum.Sum32(), x.CRC32C)
	}
	switch {
	case errors.Is(err, ErrChecksumMismatch), durable.IsReadFailure(err):
		return errors.Join(err, out.Discard())
	case err != nil:
		return errors.Join(err, out.Close())
	}
	return out.CloseAs(name)
}

// appendMissing downloads the bytes that out lacks, and feeds the whole file to sum.
func (s FileSource) appendMissing(ctx context.Context, path string, x blocks.File, out io.ReadWriter, sum hash.Hash32, report ProgressFunc) error {
	have, err := io.Copy(sum, out)
	if err != nil {
		return err
	}
	if have > x.Size {
		return fmt.Errorf("%w: %d bytes, want %d", ErrChecksumMismatch, have, x.Size)
	}
	report(0, have)
	if have == x.Size {
		return nil
	}
	in, err := s.open(ctx, path, have)
	if err != nil {
		return err
	}
	defer in.Close()
	buf := make([]byte, maxChunk)
	for have < x.Size {
		n, err := in.Read(buf[:min(int64(len(buf)), x.Size-have)])
		if n > 0 {
			if _, err := out.Write(buf[:n]); err != nil {
				return err
			}
			_, _ = sum.Write(buf[:n])
			have += int64(n)
			report(n, have)
		}
		if err == io.EOF && have < x.Size {
			err = io.ErrUnexpectedEOF
		}
		if err != nil && err != io.EOF {
			return err
		}
	}
	// Read to EOF, so that the source sees a complete transfer. Errors are ignored because the
	// checksum decides.
	_, _ = in.Read(buf[:1])
	return nil
}
