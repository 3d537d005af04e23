// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

// The code in files*.go transfers files between nodes, for snapshot catch-up and for block imports.
//
// A FileServer serves named sets of files. It holds a lease on a set during a transfer and for some
// time afterward, so that the files are not deleted. The client downloads one file at a time with
// FileSource.Fetch. An interrupted download resumes where it stopped, even after a restart. A file
// gets its final name only after its checksum has been verified and it has been synced.

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	// FilePath is the HTTP path of the FileServer on every node.
	FilePath = "/files"

	maxChunk = 128 << 10
	// releaseParam marks the last request of a client. See FileSource.Release.
	releaseParam = "release"
)

// FileSet is a group of files that are served together.
type FileSet struct {
	Dir string
	// Files lists the files that are served, by their slash-separated path within Dir.
	Files map[string]blocks.File
	// Failed, if not nil, is called with the path of a file that cannot be read, or whose content has
	// the wrong checksum. It must not block.
	Failed func(path string)
	// Release is called once, when the lease on the set expires.
	Release func() error
}

func (s *FileSet) reportFailure(path string) {
	if s.Failed != nil {
		s.Failed(path)
	}
}

// AddBlocks adds the files of blocks, which are in the subdirectory under.
func (s *FileSet) AddBlocks(under string, blocks []blocks.Files) {
	for _, b := range blocks {
		for _, x := range b.Files {
			s.Files[blockFile(under, b, x)] = x
		}
	}
}

func blockFile(under string, b blocks.Files, x blocks.File) string {
	return path.Join(under, b.ULID.String(), x.Path)
}

// FileKind describes one kind of set that a node serves.
type FileKind struct {
	// Open looks up a set and keeps its files in place until FileSet.Release is called. The error
	// wraps os.ErrNotExist if the node does not have the set.
	Open func(id string) (FileSet, error)
	// Keep is how long the lease on a set lasts after its last transfer.
	Keep time.Duration
}

// FileServer serves files to other nodes. The caller must run Expire, and must call Close after
// closing the connections. Safe for concurrent use.
type FileServer struct {
	kinds   map[string]FileKind
	logger  *slog.Logger
	sent    prometheus.Counter
	limiter *rate.Limiter // Shared by all transfers.
	chunk   int

	transfers sync.WaitGroup

	mu     sync.Mutex // Protects the fields below.
	closed bool
	leases map[setKey]*lease
}

type setKey struct{ kind, id string }

// lease keeps a set's files in place.
type lease struct {
	FileSet
	active int       // Number of transfers in progress.
	last   time.Time // When the last transfer finished.
	sent   int64
}

// NewFileServer returns a FileServer that sends at most maxRate bytes per second and counts them in
// sent. A maxRate of 0 disables the limit.
func NewFileServer(kinds map[string]FileKind, maxRate int64, sent prometheus.Counter, logger *slog.Logger) *FileServer {
	s := &FileServer{
		kinds: kinds, logger: logger, sent: sent, leases: make(map[setKey]*lease),
		limiter: rate.NewLimiter(rate.Inf, maxChunk), chunk: maxChunk,
	}
	if maxRate > 0 {
		// Use small chunks at low rates, so that clients receive data before their stall timeout.
		s.chunk = int(min(max(maxRate/10, 1<<10), maxChunk))
		s.limiter = rate.NewLimiter(rate.Limit(maxRate), s.chunk)
	}
	return s
}

// InUse reports whether a set is being downloaded or was downloaded recently.
func (s *FileServer) InUse(kind, id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.leases[setKey{kind, id}]
	return ok
}

// acquire leases a set for a transfer. The caller must call release.
func (s *FileServer) acquire(k setKey) (*lease, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errors.New("node is stopping")
	}
	l := s.leases[k]
	if l == nil {
		kind, ok := s.kinds[k.kind]
		if !ok {
			return nil, fmt.Errorf("files of kind %q: %w", k.kind, os.ErrNotExist)
		}
		set, err := kind.Open(k.id)
		if err != nil {
			return nil, err
		}
		l = &lease{FileSet: set}
		s.leases[k] = l
		s.logger.Info("Started serving files to another node", "kind", k.kind, "id", k.id)
	}
	l.active++
	s.transfers.Add(1)
	return l, nil
}

func (s *FileServer) release(l *lease, sent int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l.active--
	l.sent += sent
	l.last = time.Now()
	s.transfers.Done()
}

// expire ends an unused lease at once, because a leader keeps offering a leased snapshot. Any other
// lease is left to Expire, so that a node that is between two files can renew it.
func (s *FileServer) expire(l *lease) {
	s.mu.Lock()
	l.last = time.Time{}
	isUnused := l.sent == 0
	s.mu.Unlock()
	if isUnused {
		s.releaseIdle(false)
	}
}

// Expire releases sets whose lease has expired, until ctx is done.
func (s *FileServer) Expire(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-timeutil.Next(time.Second):
			s.releaseIdle(false)
		}
	}
}

func (s *FileServer) releaseIdle(all bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for k, l := range s.leases {
		if l.active > 0 || !all && time.Since(l.last) < s.kinds[k.kind].Keep {
			continue
		}
		delete(s.leases, k)
		if err := l.Release(); err != nil {
			s.logger.Error("Failed to release files that were served to another node", "kind", k.kind, "id", k.id, "err", err)
		}
		s.logger.Info("Finished serving files to another node", "kind", k.kind, "id", k.id, "sent_bytes", l.sent)
	}
}

// Close waits for all transfers and releases all sets. The connections must already be closed.
func (s *FileServer) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.transfers.Wait()
	s.releaseIdle(true)
}

// ServeHTTP serves one file of a set, from the requested offset to the end.
func (s *FileServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	offset, err := strconv.ParseInt(q.Get("offset"), 10, 64)
	if err != nil || offset < 0 {
		http.Error(w, "bad offset", http.StatusBadRequest)
		return
	}
	l, err := s.acquire(setKey{q.Get("kind"), q.Get("id")})
	if err != nil {
		writeError(w, err)
		return
	}
	var sent int64
	if q.Has(releaseParam) {
		defer s.expire(l)
	}
	defer func() { s.release(l, sent) }()
	path := q.Get("path")
	x, ok := l.Files[path]
	switch {
	case !ok:
		http.Error(w, "no such file", http.StatusNotFound)
		return
	case offset > x.Size:
		http.Error(w, fmt.Sprintf("offset beyond the end at %d", x.Size), http.StatusRequestedRangeNotSatisfiable)
		return
	}
	f, err := os.Open(filepath.Join(l.Dir, filepath.FromSlash(path)))
	if err == nil {
		defer f.Close()
		_, err = f.Seek(offset, io.SeekStart)
	}
	if err != nil {
		l.reportFailure(path)
		writeError(w, err)
		return
	}
	w.Header().Set("Content-Length", strconv.FormatInt(x.Size-offset, 10))
	sent, crc, err := s.send(r.Context(), w, f, x.Size-offset)
	// After a mismatch, a client downloads the whole file again, so no corrupt file goes unnoticed.
	isCorrupt := sent == x.Size && offset == 0 && crc != x.CRC32C
	if isCorrupt || errors.Is(err, errUnreadable) {
		l.reportFailure(path)
	}
	if err != nil {
		s.logger.Debug("File transfer aborted", "file", path, "sent", sent, "err", err)
		panic(http.ErrAbortHandler) // Make the client notice the truncated body immediately.
	}
}

// writeError responds with 404 if the file no longer exists and with 503 otherwise.
func writeError(w http.ResponseWriter, err error) {
	code := http.StatusServiceUnavailable
	if errors.Is(err, os.ErrNotExist) {
		code = http.StatusNotFound
	}
	http.Error(w, err.Error(), code)
}

// errUnreadable distinguishes a failure of the local file from one of the connection.
var errUnreadable = errors.New("cannot read the file")

// send copies n bytes from f to w, subject to the rate limit, and returns their checksum.
func (s *FileServer) send(ctx context.Context, w http.ResponseWriter, f *os.File, n int64) (sent int64, crc uint32, err error) {
	control := http.NewResponseController(w)
	buf := make([]byte, s.chunk)
	for sent < n {
		b := buf[:min(int64(len(buf)), n-sent)]
		if _, err := io.ReadFull(f, b); err != nil {
			return sent, crc, fmt.Errorf("%w: %w", errUnreadable, err)
		}
		failpoint.Read(f.Name(), len(b))
		crc = crc32.Update(crc, durable.Castagnoli, b)
		if err := s.limiter.WaitN(ctx, len(b)); err != nil {
			return sent, crc, err
		}
		if err := control.SetWriteDeadline(time.Now().Add(StallTimeout)); err != nil {
			return sent, crc, err
		}
		k, err := w.Write(b)
		sent += int64(k)
		s.sent.Add(float64(k))
		if err == nil {
			err = control.Flush()
		}
		if err != nil {
			return sent, crc, err
		}
	}
	return sent, crc, nil
}
