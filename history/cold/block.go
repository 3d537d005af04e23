// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cold

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb/fileutil"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/pages"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// tocSize is that of the end of an index: six offsets and a checksum.
const tocSize = 6*8 + 4

// block is a block in the bucket. What a query needs of its index again and again, the symbols and the table of postings, is in a file of its own, which outlives
// a restart; Thanos calls that the index header. All else comes page by page.
type block struct {
	id     ulid.ULID
	cache  *pages.Cache
	header string // path of the file
	index  *pages.Object
	chunks []*pages.Object

	mu     sync.Mutex // protects the following
	users  int
	used   time.Time
	opened *openIndex // nil until a query needs it
}

// openIndex is what all queries of a block share.
type openIndex struct {
	*index.Reader
	text *indexText
}

func newBlock(c *pages.Cache, headers string, of catalog.Block) *block {
	id := of.ULID.String()
	b := &block{id: of.ULID, cache: c, header: filepath.Join(headers, id)}
	for i, size := range of.Sizes {
		if i == 0 {
			b.index = pages.NewObject(path.Join(id, bucket.IndexFile), size)
		} else {
			b.chunks = append(b.chunks, pages.NewObject(path.Join(id, bucket.SegmentFile(i)), size))
		}
	}
	return b
}

// use returns the index. A call of unuse follows.
func (b *block) use(ctx context.Context) (*openIndex, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.opened == nil {
		if err := b.openLocked(ctx); err != nil {
			return nil, fmt.Errorf("block %s: %w", b.id, err)
		}
	}
	b.users++
	b.used = time.Now()
	return b.opened, nil
}

func (b *block) unuse() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.users--; b.users == 0 {
		b.opened.text.window.forget()
	}
}

func (b *block) lastUse() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// close leaves the header for the next process. Nobody may use the block.
func (b *block) close() {
	if b.opened != nil {
		_ = b.opened.text.file.Close()
		b.opened = nil
	}
}

// drop closes the index and removes its file, unless it is used.
func (b *block) drop() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.users > 0 {
		return false
	}
	b.close()
	_ = os.Remove(b.header)
	return true
}

// openLocked brings the header here if it is not, and opens it.
func (b *block) openLocked(ctx context.Context) (err error) {
	defer catch(&err)
	if b.index == nil || b.index.Size < tocSize {
		return fmt.Errorf("%w: its index was missing when the bucket was last listed", pages.ErrDamaged)
	}
	for attempt := range 2 { // a header that an earlier process has left may be damaged
		x := &indexText{window: newWindow(b.cache, b.index, indexPages)}
		if _, err := os.Stat(b.header); err != nil || attempt > 0 {
			if err := x.write(ctx, b.header); err != nil {
				return err
			}
		}
		if x.file, err = fileutil.OpenMmapFile(b.header); err != nil {
			return err
		}
		x.kept = x.file.Bytes()
		var r *index.Reader
		if int64(len(x.kept)) != b.index.Size {
			err = errors.New("wrong length of the header")
		} else if err = x.divide(x.kept[len(x.kept)-tocSize:]); err == nil {
			if r, err = index.NewReader(x, index.DecodePostingsRaw); err == nil { // which verifies the checksums of all that is in the header
				b.opened = &openIndex{r, x}
				return nil
			}
		}
		err = errors.Join(fmt.Errorf("%w: %w", pages.ErrDamaged, err), x.file.Close())
	}
	return err
}

// text is a part of an index that is read without the rest.
type text []byte

func (t text) Len() int                    { return len(t) }
func (t text) Range(start, end int) []byte { return t[start:end] }

// indexText is an index as index.Reader reads it.
type indexText struct {
	*window
	symbols, tables int64 // the header has what lies before the one and after the other
	file            *fileutil.MmapFile
	kept            []byte // as long as the index, with a hole where no header is
}

// Len implements index.ByteSlice.
func (x *indexText) Len() int { return len(x.kept) }

// Range implements index.ByteSlice. TSDB looks up symbols in a slice of the whole index.
func (x *indexText) Range(start, end int) []byte {
	if int64(end) <= x.symbols || int64(start) >= x.tables || start == 0 && end == len(x.kept) {
		return x.kept[start:end]
	}
	data, err := x.bytes(context.Background(), int64(start), int64(end)) // requests have a deadline of their own
	if err != nil {
		panic(fault{err})
	}
	return data
}

// divide sets the bounds of the header by the end of the index, which has a checksum.
func (x *indexText) divide(toc []byte) error {
	t, err := index.NewTOCFromByteSlice(text(toc))
	if err != nil {
		return err
	}
	x.symbols, x.tables = int64(t.Series), int64(t.PostingsTable)
	if x.symbols > x.tables || x.tables > x.object.Size {
		return errors.New("wrong table of contents")
	}
	return nil
}

// write makes the header, which is sparse.
func (x *indexText) write(ctx context.Context, name string) error {
	ends := []int{0, int((x.object.Size - 1) / pages.Size)}
	if ends[1] < smallIndex { // a query needs most of it, and each request costs more than some pages
		ends = between(0, ends[1])
	}
	if err := x.cache.Fetch(ctx, x.object, ends); err != nil {
		return err
	}
	toc, err := x.bytes(ctx, x.object.Size-tocSize, x.object.Size)
	if err != nil {
		return err
	}
	if err := x.divide(toc); err != nil {
		return fmt.Errorf("%w: %w", pages.ErrDamaged, err)
	}
	f, err := os.Create(name + durable.TmpSuffix)
	if err != nil {
		return err
	}
	err = f.Truncate(x.object.Size)
	for _, part := range [][2]int64{{0, x.symbols}, {x.tables, x.object.Size}} {
		for at := part[0]; at < part[1] && err == nil; at += headerRun {
			var data []byte
			if data, err = x.bytes(ctx, at, min(part[1], at+headerRun)); err == nil {
				_, err = f.WriteAt(data, at)
			}
		}
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return os.Rename(f.Name(), name)
}

const (
	// headerRun is how much of a header is fetched at once.
	headerRun = 4 << 20
	// smallIndex is how many pages an index has at most that is fetched as a whole.
	smallIndex = 16
)

// fault is how an error gets through index.Reader, which cannot take one from an index.ByteSlice. Zeros instead of it would be a series without chunks.
type fault struct{ err error }

// catch also takes the panics that TSDB has for what it does not expect. All nodes read the same blocks, and others may have written them: one must not end them all.
func catch(err *error) {
	switch x := recover().(type) {
	case nil:
	case fault:
		*err = x.err
	default:
		*err = fmt.Errorf("%w: %v", pages.ErrDamaged, x)
	}
}
