// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package pages reads objects of an object storage through a file on this disk. Objects never change, so a page that is here stays right, also after a
// restart. The file has a bounded size. An error of this disk costs time and no answer: what cannot be kept is fetched again.
//
//	<dir>/pages   the pages, each in a slot
//	<dir>/index   for each slot what is in it, with a checksum of the page
package pages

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

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	// Size is that of a page. The last one of an object may be shorter.
	Size = 64 << 10
	// maxRun bounds the pages of one request; longer ranges are split, and fetched at once.
	maxRun = 32
	// maxGap is how many pages that nobody has asked for are fetched rather than to make two requests.
	maxGap = 4
	// atOnce bounds the requests under way, and with maxRun the memory for them.
	atOnce = 64
	// timeout bounds one request. It is not that of a query, for others may wait for the same pages.
	timeout = 30 * time.Second
)

var (
	// ErrUnavailable: the object storage does not answer now.
	ErrUnavailable = errors.New("the object storage does not answer")
	// ErrDamaged: an object is missing, or is not as long as it was.
	ErrDamaged = errors.New("an object is damaged or missing")
)

// Object is an object of the storage.
type Object struct {
	Name string
	Size int64
	hash [16]byte
}

// NewObject names an object.
func NewObject(name string, size int64) *Object {
	h := sha256.Sum256([]byte(name))
	return &Object{name, size, [16]byte(h[:])}
}

func (o *Object) key(n int) key { return key{o.hash, uint32(n)} }

// length is that of page n.
func (o *Object) length(n int) int { return int(min(Size, o.Size-int64(n)*Size)) }

type key struct {
	object [16]byte
	n      uint32
}

// Bucket is what a Cache needs of an objstore.BucketReader.
type Bucket interface {
	GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error)
	Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error)
	IsObjNotFoundErr(err error) bool
}

// Options of a Cache.
type Options struct {
	Bucket Bucket
	Dir    string
	Bytes  int64 // of all pages that are kept
	// Room tells whether the disk has so much room that the file may grow; nil: it has.
	Room       func() bool
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Cache is goroutine-safe.
type Cache struct {
	Options
	pages, index *os.File
	metrics      *metrics
	places       chan struct{} // of requests
	requests     sync.WaitGroup
	ctx          context.Context // of requests, ends with Close
	cancel       context.CancelFunc
	unavailable  atomic.Bool

	mu     sync.Mutex // protects the following; nobody who holds it waits
	slots  []slot
	at     map[key]int
	coming map[key]*arrival
	hand   int // where the search for a slot goes on
}

// slot is a place in the file.
type slot struct {
	key
	length, sum uint32
	readers     int32
	checked     bool // by this process
	used        bool // since the hand was here
}

// arrival is a page on its way.
type arrival struct {
	*answer
	data []byte // set with the answer
}

// answer is that to a request. Who waits for many pages holds on to answers, not to the data.
type answer struct {
	done chan struct{} // closed when err is set
	err  error
}

// Open goes on with what an earlier process has left.
func Open(o Options) (*Cache, error) {
	if err := os.MkdirAll(o.Dir, 0o777); err != nil {
		return nil, err
	}
	c := &Cache{Options: o, places: make(chan struct{}, atOnce), at: map[key]int{}, coming: map[key]*arrival{}}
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

// Close ends the requests under way. No other call may follow.
func (c *Cache) Close() error {
	c.cancel()
	c.requests.Wait()
	return errors.Join(c.pages.Close(), c.index.Close())
}

// Read returns page n of an object. Nobody may change it.
func (c *Cache) Read(ctx context.Context, o *Object, n int) ([]byte, error) {
	for {
		if data := c.kept(o, n); data != nil {
			c.metrics.hits.Inc()
			return data, nil
		}
		for _, a := range c.want(o, []int{n}) { // none if it has just come
			select {
			case <-a.done:
				return bytes.Clone(a.data), a.err // it is a part of something larger
			case <-ctx.Done():
				return nil, context.Cause(ctx)
			}
		}
	}
}

// Fetch brings pages here, whose numbers rise, and waits for them.
func (c *Cache) Fetch(ctx context.Context, o *Object, pages []int) error {
	var answers []*answer
	for _, a := range c.want(o, pages) {
		if len(answers) == 0 || answers[len(answers)-1] != a.answer {
			answers = append(answers, a.answer)
		}
	}
	for _, a := range answers {
		select {
		case <-a.done:
			if a.err != nil {
				return a.err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// kept reads a page from the file. It returns nil if it is not there.
func (c *Cache) kept(o *Object, n int) []byte {
	k := o.key(n)
	c.mu.Lock()
	i, ok := c.at[k]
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
	_, err := c.pages.ReadAt(data, int64(i)*Size)
	good := err == nil && int(length) == o.length(n) && (checked || crc32.Checksum(data, durable.Castagnoli) == sum)
	c.mu.Lock()
	defer c.mu.Unlock()
	s = &c.slots[i]
	s.readers--
	s.checked = s.checked || good
	if good {
		return data
	}
	if s.key == k && c.at[k] == i {
		delete(c.at, k)
	}
	return nil
}

// want returns those of the pages that are on their way, which it starts for those that are not here.
func (c *Cache) want(o *Object, pages []int) (wait []*arrival) {
	var runs [][]*arrival
	var firsts []int
	next := -1 // the page after the last one of the newest run
	claim := func(n int) *arrival {
		a := &arrival{}
		c.coming[o.key(n)] = a
		if last := len(runs) - 1; last >= 0 && n == next && len(runs[last]) < maxRun {
			a.answer = runs[last][0].answer
			runs[last] = append(runs[last], a)
		} else {
			a.answer = &answer{done: make(chan struct{})}
			runs, firsts = append(runs, []*arrival{a}), append(firsts, n)
		}
		next = n + 1
		return a
	}
	missing := func(n int) bool {
		_, here := c.at[o.key(n)]
		return !here && c.coming[o.key(n)] == nil
	}
	c.mu.Lock()
	for _, n := range pages {
		if a := c.coming[o.key(n)]; a != nil {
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

// fetch makes one request for pages that follow each other.
func (c *Cache) fetch(o *Object, first int, run []*arrival) {
	c.places <- struct{}{}
	defer func() { <-c.places }()
	off := int64(first) * Size
	buf := make([]byte, min(int64(len(run))*Size, o.Size-off))
	err := c.request(o, off, buf)
	forget := func(i int) {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.coming, o.key(first+i))
	}
	for i, a := range run {
		if err != nil {
			forget(i) // who asks again gets another attempt
		} else {
			a.data = buf[i*Size : min((i+1)*Size, len(buf)) : min((i+1)*Size, len(buf))]
		}
	}
	run[0].err = err
	close(run[0].done)
	for i, a := range run {
		if err == nil {
			c.keep(o.key(first+i), a.data)
			forget(i)
		}
	}
}

func (c *Cache) request(o *Object, off int64, buf []byte) error {
	ctx, cancel := context.WithTimeout(c.ctx, timeout)
	defer cancel()
	start := time.Now()
	r, err := c.Bucket.GetRange(ctx, o.Name, off, int64(len(buf)))
	if err == nil {
		_, err = io.ReadFull(r, buf)
		err = errors.Join(err, r.Close())
	}
	c.metrics.duration.Observe(time.Since(start).Seconds())
	if err == nil {
		c.unavailable.Store(false)
		c.metrics.fetched.Add(float64(len(buf)))
		return nil
	}
	c.metrics.failures.Inc()
	kind := ErrUnavailable
	if a, e := c.Bucket.Attributes(ctx, o.Name); e == nil && a.Size != o.Size || e != nil && c.Bucket.IsObjNotFoundErr(e) {
		kind = ErrDamaged
	}
	c.unavailable.Store(kind == ErrUnavailable)
	return fmt.Errorf("%w: %s: %w", kind, o.Name, err)
}

// Unavailable reports whether the most recent request ended with ErrUnavailable.
func (c *Cache) Unavailable() bool { return c.unavailable.Load() }
