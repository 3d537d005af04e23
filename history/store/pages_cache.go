// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

// The code in pages*.go is an on-disk page cache for reads from object storage.
//
// Objects are immutable, so a cached page never becomes stale and stays valid across restarts. The
// cache has a fixed maximum size and evicts pages with the CLOCK algorithm. A local disk error
// slows queries down but does not fail them, because a page that cannot be cached is fetched again.
//
// The cache consists of two files:
//
//	<dir>/pages  the pages, one per fixed-size slot
//	<dir>/index  for each slot, the key, length and checksum of its page

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/panics"
	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	// PageSize is the page size in bytes. The last page of an object may be shorter.
	PageSize = 64 << 10
	// maxRun is the maximum number of pages per request. Longer ranges are split into concurrent
	// requests.
	maxRun = 32
	// maxGap is the number of unwanted pages that are fetched to join two requests into one.
	maxGap = 4
	// maxConcurrentRequests limits the requests in flight. Together with maxRun, it also bounds
	// their memory.
	maxConcurrentRequests = 64
	// requestTimeout limits how long a request may receive nothing. Requests do not use the deadline
	// of the query that started them, because other queries may be waiting for the same pages.
	requestTimeout = 30 * time.Second
	// pageOutageWait is the time that a request gets to show that an outage is over.
	pageOutageWait = time.Second
	// outageExpiry is how long a failure counts as proof of an outage. While the bucket hangs, the
	// next request times out sooner.
	outageExpiry = 2 * requestTimeout
)

var (
	// ErrUnavailable means that a request failed for a reason that may be temporary.
	ErrUnavailable = errors.New("object storage is unavailable")
	// ErrCorrupt means that an object is missing or does not have its recorded size.
	ErrCorrupt = errors.New("object is corrupt or missing")
)

// Object identifies an immutable object in the bucket.
type Object struct {
	Name string
	Size int64
	hash [16]byte
}

// newObject returns the Object with the given name and size in bytes.
func newObject(name string, size int64) *Object {
	h := sha256.Sum256([]byte(name))
	return &Object{name, size, [16]byte(h[:])}
}

func (o *Object) key(n int) key { return key{o.hash, uint32(n)} }

// length returns the size of page n in bytes.
func (o *Object) length(n int) int { return int(min(PageSize, o.Size-int64(n)*PageSize)) }

type key struct {
	object [16]byte
	n      uint32
}

// Bucket is the subset of objstore.BucketReader that a Cache uses.
type Bucket interface {
	GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error)
	Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error)
	IsObjNotFoundErr(err error) bool
}

// CacheOptions configure a Cache.
type CacheOptions struct {
	Bucket Bucket
	Dir    string
	Bytes  int64 // maximum total size of the cached pages
	// Room reports whether there is enough free disk space for the cache to grow. If it is nil, the
	// cache grows up to Bytes.
	Room func() bool
	// OtherBytes returns the size of the caller's own cached files, for the size metric. It may be nil.
	OtherBytes func() int64
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Cache reads pages of objects and keeps them on disk. It is safe for concurrent use.
type Cache struct {
	CacheOptions
	pages, index *os.File
	metrics      *metrics
	semaphore    chan struct{} // limits concurrent requests
	requests     sync.WaitGroup
	ctx          context.Context // parent of all requests; canceled by Close
	cancel       context.CancelFunc
	outage       atomic.Pointer[failure] // nil unless the most recent request failed with ErrUnavailable

	// clearing is held for reading while a slot is read or written. It is acquired before mu.
	clearing sync.RWMutex

	mu        sync.Mutex // guards the fields below; not held while reading or fetching pages
	slots     []slot
	slotByKey map[key]int
	pending   map[key]*pendingPage
	pins      map[key]int // reference counts; see Pin
	diskFull  bool        // the latest attempt to add a slot failed for lack of disk space
	hand      int         // the CLOCK hand: the next slot to consider for eviction
}

// failure is the error of a request, and its time.
type failure struct {
	err error
	at  time.Time
}

// slot describes one page-sized region of the pages file.
type slot struct {
	key
	length, sum uint32
	readers     int32
	checked     bool // this process has verified the checksum
	used        bool // read since the CLOCK hand last passed
}

// pendingPage is a page that is being fetched.
type pendingPage struct {
	*fetchResult
	data []byte // set before done is closed
}

// fetchResult is the outcome of one request. It is separate from pendingPage so that a caller that
// waits for many pages does not keep their data in memory.
type fetchResult struct {
	began time.Time
	done  chan struct{} // closed after err is set
	err   error
}

func (r *fetchResult) finished() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// openCache opens the cache in o.Dir, and reuses the pages that an earlier process cached there.
func openCache(o CacheOptions) (*Cache, error) {
	if err := os.MkdirAll(o.Dir, 0o777); err != nil {
		return nil, err
	}
	c := &Cache{CacheOptions: o, semaphore: make(chan struct{}, maxConcurrentRequests), slotByKey: map[key]int{}, pending: map[key]*pendingPage{}, pins: map[key]int{}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	var err error
	if c.pages, err = os.OpenFile(filepath.Join(o.Dir, "pages"), os.O_RDWR|os.O_CREATE, 0o666); err != nil {
		return nil, err
	}
	if c.index, err = os.OpenFile(filepath.Join(o.Dir, "index"), os.O_RDWR|os.O_CREATE, 0o666); err == nil {
		err = c.load()
	}
	if err != nil {
		return nil, errors.Join(err, c.pages.Close(), c.index.Close())
	}
	c.metrics = newMetrics(o.Registerer, c)
	return c, nil
}

// Close cancels the requests in flight and closes the files. The Cache must not be used afterwards.
func (c *Cache) Close() error {
	c.cancel()
	c.requests.Wait()
	return errors.Join(c.pages.Close(), c.index.Close())
}

// Read returns page n of an object. The caller must not modify the result.
func (c *Cache) Read(ctx context.Context, o *Object, n int) ([]byte, error) {
	for {
		if data := c.readCached(o, n); data != nil {
			c.metrics.hits.Inc()
			return data, nil
		}
		for _, a := range c.startFetch(o, []int{n}) { // empty if the page was cached in the meantime
			if err := c.await(ctx, a.fetchResult); err != nil {
				return nil, err
			}
			return bytes.Clone(a.data), nil // copy, so as not to retain the whole response
		}
	}
}

// Fetch loads the given pages into the cache and waits for them. The page numbers must be in
// ascending order.
func (c *Cache) Fetch(ctx context.Context, o *Object, pages []int) error {
	var results []*fetchResult
	for _, a := range c.startFetch(o, pages) {
		if len(results) == 0 || results[len(results)-1] != a.fetchResult {
			results = append(results, a.fetchResult)
		}
	}
	for _, a := range results {
		if err := c.await(ctx, a); err != nil {
			return err
		}
	}
	return nil
}

// await waits for a request and returns its error. In an outage, it does not wait for a request that
// is older than pageOutageWait. The request continues, so the first one that succeeds ends the
// outage.
func (c *Cache) await(ctx context.Context, r *fetchResult) error {
	if r.finished() {
		return r.err
	}
	defer cpu.Block(ctx)()
	check := time.NewTimer(pageOutageWait - time.Since(r.began))
	defer check.Stop()
	for {
		select {
		case <-r.done:
			if r.err == nil {
				progress.Tick(ctx)
			}
			return r.err
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-check.C:
			if o := c.outage.Load(); o != nil && time.Since(o.at) < outageExpiry && !r.finished() {
				return o.err
			}
			check.Reset(pageOutageWait)
		}
	}
}

// readCached returns a page from disk, or nil if it is not cached or fails verification.
func (c *Cache) readCached(o *Object, n int) []byte {
	c.clearing.RLock()
	defer c.clearing.RUnlock()
	k := o.key(n)
	c.mu.Lock()
	i, ok := c.slotByKey[k]
	if !ok {
		c.mu.Unlock()
		return nil
	}
	s := &c.slots[i]
	s.readers++
	s.used = true
	length, sum, checked := s.length, s.sum, s.checked
	c.mu.Unlock()
	data := make([]byte, length)
	_, err := c.pages.ReadAt(data, int64(i)*PageSize)
	good := err == nil && int(length) == o.length(n) && (checked || crc32.Checksum(data, durable.Castagnoli) == sum)
	c.mu.Lock()
	defer c.mu.Unlock()
	s = &c.slots[i]
	s.readers--
	s.checked = s.checked || good
	if good {
		return data
	}
	if s.key == k && c.slotByKey[k] == i {
		delete(c.slotByKey, k)
	}
	return nil
}

// startFetch starts requests for the pages that are neither cached nor in flight. It returns the
// pages that the caller has to wait for.
func (c *Cache) startFetch(o *Object, pages []int) (wait []*pendingPage) {
	var runs [][]*pendingPage
	var firsts []int
	next := -1 // the page that would extend the last run
	claim := func(n int) *pendingPage {
		a := &pendingPage{}
		c.pending[o.key(n)] = a
		if last := len(runs) - 1; last >= 0 && n == next && len(runs[last]) < maxRun {
			a.fetchResult = runs[last][0].fetchResult
			runs[last] = append(runs[last], a)
		} else {
			a.fetchResult = &fetchResult{began: time.Now(), done: make(chan struct{})}
			runs, firsts = append(runs, []*pendingPage{a}), append(firsts, n)
		}
		next = n + 1
		return a
	}
	missing := func(n int) bool {
		_, here := c.slotByKey[o.key(n)]
		return !here && c.pending[o.key(n)] == nil
	}
	c.mu.Lock()
	for _, n := range pages {
		if a := c.pending[o.key(n)]; a != nil {
			wait = append(wait, a)
			continue
		}
		if !missing(n) {
			continue
		}
		for next >= 0 && next < n && n-next <= maxGap && missing(next) {
			claim(next)
		}
		wait = append(wait, claim(n))
	}
	c.mu.Unlock()
	for i, run := range runs {
		c.requests.Go(func() { c.fetch(o, firsts[i], run) })
	}
	return wait
}

// fetch loads a run of consecutive pages with a single request.
func (c *Cache) fetch(o *Object, first int, run []*pendingPage) {
	c.semaphore <- struct{}{}
	defer func() { <-c.semaphore }()
	off := int64(first) * PageSize
	buf := make([]byte, min(int64(len(run))*PageSize, o.Size-off))
	err := c.request(o, off, buf)
	forget := func(i int) {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.pending, o.key(first+i))
	}
	for i, a := range run {
		if err != nil {
			forget(i) // so that the next caller retries
		} else {
			a.data = buf[i*PageSize : min((i+1)*PageSize, len(buf)) : min((i+1)*PageSize, len(buf))]
		}
	}
	run[0].err = err
	close(run[0].done)
	for i, a := range run {
		if err == nil {
			c.store(o.key(first+i), a.data)
			forget(i)
		}
	}
}

func (c *Cache) request(o *Object, off int64, buf []byte) (err error) {
	defer panics.AsError(&err)
	ctx, cancel := progress.Watch(c.ctx, requestTimeout)
	defer cancel()
	start := time.Now()
	r, err := c.Bucket.GetRange(ctx, o.Name, off, int64(len(buf)))
	if err == nil {
		_, err = io.ReadFull(progress.Reader(ctx, r), buf)
		err = errors.Join(err, r.Close())
	}
	c.metrics.duration.Observe(time.Since(start).Seconds())
	if err == nil {
		c.outage.Store(nil)
		c.metrics.fetched.Add(float64(len(buf)))
		return nil
	}
	c.metrics.failures.Inc()
	if a, e := c.Bucket.Attributes(ctx, o.Name); e == nil && a.Size != o.Size || e != nil && c.Bucket.IsObjNotFoundErr(e) {
		c.outage.Store(nil)
		return fmt.Errorf("%w: %s: %w", ErrCorrupt, o.Name, err)
	}
	cause := fmt.Errorf("%w: %s: %w", ErrUnavailable, o.Name, err)
	c.outage.Store(&failure{cause, time.Now()})
	return cause
}

// Unavailable reports whether the most recent request failed with ErrUnavailable.
func (c *Cache) Unavailable() bool { return c.outage.Load() != nil }
