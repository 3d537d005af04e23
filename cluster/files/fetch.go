// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package files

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

	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	// PartSuffix ends the names of files that have not arrived completely.
	PartSuffix = ".part"

	// Waits between attempts that fail.
	retryMin = 100 * time.Millisecond
	retryMax = 5 * time.Second
)

// ErrWrongBytes: a file came with a wrong checksum, twice. It is damaged where it comes from.
var ErrWrongBytes = errors.New("wrong checksum")

// Streamer gets large answers of other nodes; see wire.Calls.Stream.
type Streamer interface {
	Stream(ctx context.Context, node, path string, q url.Values) (io.ReadCloser, error)
}

// Source is a set of files on another node.
type Source struct {
	From Streamer
	Node string
	Kind string // of the set
	ID   string
	// Patience is how long a fetch that fails is repeated while no byte comes. 0: it is not repeated.
	Patience time.Duration
	// Failed hears of each attempt that is repeated.
	Failed func(err error, wait time.Duration)
}

// Note hears of a fetch: n more bytes have come, and have are here. n is 0 for those of an earlier attempt.
type Note func(n int, have int64)

// open reads a file of the set from offset on.
func (s Source) open(ctx context.Context, path string, offset int64) (io.ReadCloser, error) {
	return s.From.Stream(ctx, s.Node, Path, url.Values{
		"kind": {s.Kind}, "id": {s.ID}, "path": {path}, "offset": {strconv.FormatInt(offset, 10)},
	})
}

// Touch keeps the set where it is, as the transfer of a file does. size is that of the file at path.
func (s Source) Touch(ctx context.Context, path string, size int64) error {
	r, err := s.open(ctx, path, size)
	if err != nil {
		return err
	}
	return r.Close()
}

// FetchBlocks brings blocks, which the set has below the directory under, into dir. note hears of all files together.
func (s Source) FetchBlocks(ctx context.Context, under string, blocks []blocks.Files, dir string, note Note) error {
	var before int64 // size of the files that are here
	for _, b := range blocks {
		for _, x := range b.Files {
			name := filepath.Join(dir, b.ULID.String(), filepath.FromSlash(x.Path))
			err := s.Fetch(ctx, blockFile(under, b, x), x, name, func(n int, have int64) { note(n, before+have) })
			if err != nil {
				return err
			}
			before += x.Size
		}
	}
	return nil
}

// Fetch brings the file at path, which is x, to name, unless it is there already. The error is wire.ErrGone if the node does not
// have the set any more.
func (s Source) Fetch(ctx context.Context, path string, x blocks.File, name string, note Note) error {
	last := time.Now() // when a byte came
	for wait := retryMin; ; wait = min(2*wait, retryMax) {
		err := s.attempt(ctx, path, x, name, func(n int, have int64) {
			if n > 0 {
				last, wait = time.Now(), retryMin
			}
			note(n, have)
		})
		if err == nil {
			return nil
		}
		if ctx.Err() != nil || errors.Is(err, wire.ErrGone) || errors.Is(err, ErrWrongBytes) || IsFull(err) || time.Since(last) >= s.Patience {
			return fmt.Errorf("%s from node %s: %w", path, s.Node, err)
		}
		s.Failed(err, wait)
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		}
	}
}

// IsFull tells that there is no room for what is to be written.
func IsFull(err error) bool {
	return errors.Is(err, durable.ErrFull) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

func (s Source) attempt(ctx context.Context, path string, x blocks.File, name string, note Note) error {
	same, err := isHere(name, x)
	if same {
		note(0, x.Size)
	}
	if same || err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	err = s.download(ctx, path, x, name, note)
	if errors.Is(err, ErrWrongBytes) { // what is damaged may be what an earlier attempt has left here
		err = s.download(ctx, path, x, name, note)
	}
	return err
}

// isHere tells whether the file at name is x. Another one is removed: it is of another set, or has rotted. One that cannot be
// read is an error.
func isHere(name string, x blocks.File) (bool, error) {
	err := blocks.File{Path: filepath.Base(name), Size: x.Size, CRC32C: x.CRC32C}.CheckFile(filepath.Dir(name))
	if err == nil || durable.Refused(err) {
		return err == nil, err
	}
	if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return false, err
	}
	return false, nil
}

// PartOf names the beginning of the file x, which will be at name.
func PartOf(name string, x blocks.File) string {
	return fmt.Sprintf("%s.%08x%s", name, x.CRC32C, PartSuffix)
}

// download appends what is missing to the part, and renames it when it is whole, right and on the disk.
func (s Source) download(ctx context.Context, path string, x blocks.File, name string, note Note) error {
	part := PartOf(name, x)
	out, err := os.OpenFile(part, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return err
	}
	sum := crc32.New(durable.Castagnoli)
	err = s.append(ctx, path, x, out, sum, note)
	if err == nil && sum.Sum32() != x.CRC32C {
		err = fmt.Errorf("%w: %08x, want %08x", ErrWrongBytes, sum.Sum32(), x.CRC32C)
	}
	if err == nil {
		err = out.Sync()
	}
	err = errors.Join(err, out.Close())
	switch {
	case errors.Is(err, ErrWrongBytes):
		return errors.Join(err, os.Remove(part))
	case err != nil:
		return err
	}
	return os.Rename(part, name)
}

// append brings out to its full size and adds all of it to sum.
func (s Source) append(ctx context.Context, path string, x blocks.File, out *os.File, sum hash.Hash32, note Note) error {
	have, err := io.Copy(sum, out)
	if err != nil {
		return err
	}
	if have > x.Size {
		return fmt.Errorf("%w: %d bytes, want %d", ErrWrongBytes, have, x.Size)
	}
	note(0, have)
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
			note(n, have)
		}
		if err == io.EOF && have < x.Size {
			err = io.ErrUnexpectedEOF
		}
		if err != nil && err != io.EOF {
			return err
		}
	}
	// Up to the end, so that the source takes the transfer for a complete one. The checksum is what counts here.
	_, _ = in.Read(buf[:1])
	return nil
}
