// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// maxHang is how long a request hangs before its connection breaks.
const maxHang = 2 * time.Minute

// maxLateEffect bounds how long after the client has given up a request can still take effect.
const maxLateEffect = 10 * time.Second

var errBucket = errors.New("simulated object storage failure")

// flakyBucket is an in-memory object storage. It never loses a stored object, but responses can be
// slow, lost, truncated or errors, and listings can be stale.
type flakyBucket struct {
	*objstore.InMemBucket
	rates atomic.Pointer[faultRates]
	// rejectSuffix, if set, makes the upload of objects with this name suffix fail.
	rejectSuffix atomic.Pointer[string]
	// archived has the ULIDs, as strings, of the blocks whose objects cannot be downloaded.
	archived                sync.Map
	archivedReads, listings atomic.Int64
	// indexUploadMinutes is how long the upload of an index takes, which advances every minute.
	indexUploadMinutes atomic.Int64

	mu      sync.Mutex // protects the fields below
	rng     *rand.Rand
	changes map[string][]presence // by object name
}

// faultRates describes the misbehavior of a flakyBucket. fail, hang and cut are the fractions of
// requests that fail, hang or are truncated.
type faultRates struct {
	fail, hang, cut float64
	slow            time.Duration // maximum latency of a request
	lag             time.Duration // staleness of listings
}

// presence records that an object was created or deleted at a time.
type presence struct {
	since  time.Time
	exists bool
}

func newFlakyBucket(rng *rand.Rand) *flakyBucket {
	c := &flakyBucket{InMemBucket: objstore.NewInMemBucket(), rng: rng, changes: map[string][]presence{}}
	c.rates.Store(&faultRates{})
	return c
}

// randomizeFaults chooses new fault rates.
func (c *flakyBucket) randomizeFaults(rng *rand.Rand) {
	some := func(most float64) float64 { return max(0, 2*rng.Float64()-1) * most }
	m := &faultRates{fail: some(0.1), hang: some(0.03), cut: some(0.1), slow: time.Millisecond + upTo(rng, time.Second)}
	if rng.IntN(3) == 0 {
		m.lag = upTo(rng, 10*time.Minute)
	}
	if rng.IntN(6) == 0 {
		m.fail = 1 // complete outage
	}
	c.rates.Store(m)
}

func (c *flakyBucket) random() float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rng.Float64()
}

func (c *flakyBucket) recordPresence(name string, exists bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changes[name] = append(c.changes[name], presence{time.Now(), exists})
}

// asOf returns a bucket with an empty object for each name that existed at the given time.
func (c *flakyBucket) asOf(at time.Time) objstore.Bucket {
	out := objstore.NewInMemBucket()
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, changes := range c.changes {
		exists := false
		for _, x := range changes {
			if !x.since.After(at) {
				exists = x.exists
			}
		}
		if exists {
			// An in-memory upload cannot fail.
			_ = out.Upload(context.Background(), name, strings.NewReader(""))
		}
	}
	return out
}

// bucketClient is the connection of one process to a flakyBucket. Its requests fail while denied
// is set, for example because the process has been killed.
type bucketClient struct {
	*flakyBucket
	denied *atomic.Bool
}

// request simulates the latency of a request, and returns an error if the request should fail.
func (a bucketClient) request(ctx context.Context) error {
	m := a.rates.Load()
	wait := time.Duration(a.random() * float64(m.slow))
	hung := a.random() < m.hang
	if hung {
		wait = maxHang
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(wait):
	}
	if hung || a.denied.Load() || a.random() < m.fail {
		return errBucket
	}
	return nil
}

// Iter implements objstore.BucketReader.
func (a bucketClient) Iter(ctx context.Context, dir string, f func(string) error, o ...objstore.IterOption) error {
	if err := a.request(ctx); err != nil {
		return err
	}
	a.listings.Add(1)
	return a.asOf(time.Now().Add(-a.rates.Load().lag)).Iter(ctx, dir, f, o...)
}

// Exists implements objstore.BucketReader.
func (a bucketClient) Exists(ctx context.Context, name string) (bool, error) {
	if err := a.request(ctx); err != nil {
		return false, err
	}
	return a.flakyBucket.Exists(ctx, name)
}

// Attributes implements objstore.BucketReader.
func (a bucketClient) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	if err := a.request(ctx); err != nil {
		return objstore.ObjectAttributes{}, err
	}
	return a.flakyBucket.Attributes(ctx, name)
}

// Get implements objstore.BucketReader.
func (a bucketClient) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return a.download(ctx, name, func() (io.ReadCloser, error) { return a.flakyBucket.Get(ctx, name) })
}

// GetRange implements objstore.BucketReader.
func (a bucketClient) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	return a.download(ctx, name, func() (io.ReadCloser, error) { return a.flakyBucket.GetRange(ctx, name, off, length) })
}

func (a bucketClient) download(ctx context.Context, name string, get func() (io.ReadCloser, error)) (io.ReadCloser, error) {
	if err := a.request(ctx); err != nil {
		return nil, err
	}
	r, err := get()
	block, _, _ := strings.Cut(name, "/")
	if _, archived := a.archived.Load(block); archived && err == nil {
		a.archivedReads.Add(1)
		return nil, archivedError{errBucket}
	}
	if err != nil || a.random() >= a.rates.Load().cut {
		return r, err
	}
	text, err := io.ReadAll(r)
	cut := bytes.NewReader(text[:int(a.random()*float64(len(text)))])
	return io.NopCloser(io.MultiReader(cut, brokenReader{})), err
}

// archivedError is the error of a provider for an object in an archive tier.
type archivedError struct{ error }

func (archivedError) Archived() bool { return true }

// brokenReader is the tail of a truncated download.
type brokenReader struct{}

func (brokenReader) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }

// change runs do as a mutating request. If the request fails, it may still take effect later.
func (a bucketClient) change(ctx context.Context, do func() error) error {
	err := a.request(ctx)
	if err == nil {
		return do()
	}
	if a.rates.Load().fail > 0 && a.random() < 0.5 {
		time.AfterFunc(time.Duration(a.random()*float64(maxLateEffect)), func() { _ = do() })
	}
	return err
}

// Upload implements objstore.Bucket. A failed upload may have stored the whole object or a prefix
// of it.
func (a bucketClient) Upload(ctx context.Context, name string, r io.Reader, o ...objstore.ObjectUploadOption) error {
	text, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	for i := a.indexUploadMinutes.Load(); i > 0 && ctx.Err() == nil && strings.HasSuffix(name, "/index"); i-- {
		timeutil.Sleep(ctx, time.Minute)
		progress.Tick(ctx)
	}
	if suffix := a.rejectSuffix.Load(); suffix != nil && strings.HasSuffix(name, *suffix) {
		return errBucket
	}
	return a.change(ctx, func() error { return a.store(ctx, name, text, o...) })
}

func (a bucketClient) store(ctx context.Context, name string, text []byte, o ...objstore.ObjectUploadOption) error {
	cut := a.random() < a.rates.Load().cut
	// Small JSON files are never truncated.
	if cut && ctx.Err() == nil && !strings.HasSuffix(name, ".json") && a.random() < 0.5 {
		text = text[:int(a.random()*float64(len(text)))]
	}
	if err := a.flakyBucket.Upload(ctx, name, bytes.NewReader(text), o...); err != nil {
		return err
	}
	a.recordPresence(name, true)
	if cut {
		return errBucket
	}
	return nil
}

// Delete implements objstore.Bucket.
func (a bucketClient) Delete(ctx context.Context, name string) error {
	return a.change(ctx, func() error {
		if err := a.flakyBucket.Delete(ctx, name); err != nil {
			return err
		}
		a.recordPresence(name, false)
		if a.random() < a.rates.Load().cut {
			return errBucket
		}
		return nil
	})
}
