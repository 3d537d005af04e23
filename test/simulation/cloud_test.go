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
)

// hangs is how long a request hangs at most: then its connection breaks.
const hangs = 2 * time.Minute

// lateBy is how much later than its sender has given up a request may take effect.
const lateBy = 10 * time.Second

var errCloud = errors.New("the object storage fails")

// cloud is an object storage. It keeps what it has taken, but answers are late, lost, cut off, or errors, and a listing may be old.
type cloud struct {
	*objstore.InMemBucket
	mood atomic.Pointer[mood]
	// refuse, if it is set, is a suffix of the names whose upload fails.
	refuse atomic.Pointer[string]

	mu      sync.Mutex // protects the following
	rng     *rand.Rand
	changes map[string][]presence // by object
}

// mood is how an object storage misbehaves: which part of the requests fails, hangs, or is cut off.
type mood struct {
	fail, hang, cut float64
	slow            time.Duration // at most
	lag             time.Duration // of listings
}

// presence tells from when on an object is there, or is not.
type presence struct {
	since time.Time
	there bool
}

func newCloud(rng *rand.Rand) *cloud {
	c := &cloud{InMemBucket: objstore.NewInMemBucket(), rng: rng, changes: map[string][]presence{}}
	c.mood.Store(&mood{})
	return c
}

// draw makes it misbehave in a new way.
func (c *cloud) draw(rng *rand.Rand) {
	some := func(most float64) float64 { return max(0, 2*rng.Float64()-1) * most }
	m := &mood{fail: some(0.1), hang: some(0.03), cut: some(0.1), slow: time.Millisecond + upTo(rng, time.Second)}
	if rng.IntN(3) == 0 {
		m.lag = upTo(rng, 10*time.Minute)
	}
	if rng.IntN(6) == 0 {
		m.fail = 1 // nothing goes
	}
	c.mood.Store(m)
}

func (c *cloud) dice() float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rng.Float64()
}

func (c *cloud) note(name string, there bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changes[name] = append(c.changes[name], presence{time.Now(), there})
}

// asOf is a bucket with the names that were there at a time.
func (c *cloud) asOf(at time.Time) objstore.Bucket {
	out := objstore.NewInMemBucket()
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, changes := range c.changes {
		there := false
		for _, x := range changes {
			if !x.since.After(at) {
				there = x.there
			}
		}
		if there {
			_ = out.Upload(context.Background(), name, strings.NewReader("")) // it never fails
		}
	}
	return out
}

// access is how one process reaches the object storage. Nothing that a dead one does gets there.
type access struct {
	*cloud
	dead *atomic.Bool
}

// request waits, and tells whether the request fails.
func (a access) request(ctx context.Context) error {
	m := a.mood.Load()
	wait := time.Duration(a.dice() * float64(m.slow))
	hung := a.dice() < m.hang
	if hung {
		wait = hangs
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(wait):
	}
	if hung || a.dead.Load() || a.dice() < m.fail {
		return errCloud
	}
	return nil
}

// Iter implements objstore.BucketReader.
func (a access) Iter(ctx context.Context, dir string, f func(string) error, o ...objstore.IterOption) error {
	if err := a.request(ctx); err != nil {
		return err
	}
	return a.asOf(time.Now().Add(-a.mood.Load().lag)).Iter(ctx, dir, f, o...)
}

// Exists implements objstore.BucketReader.
func (a access) Exists(ctx context.Context, name string) (bool, error) {
	if err := a.request(ctx); err != nil {
		return false, err
	}
	return a.cloud.Exists(ctx, name)
}

// Attributes implements objstore.BucketReader.
func (a access) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	if err := a.request(ctx); err != nil {
		return objstore.ObjectAttributes{}, err
	}
	return a.cloud.Attributes(ctx, name)
}

// Get implements objstore.BucketReader.
func (a access) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return a.download(ctx, func() (io.ReadCloser, error) { return a.cloud.Get(ctx, name) })
}

// GetRange implements objstore.BucketReader.
func (a access) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	return a.download(ctx, func() (io.ReadCloser, error) { return a.cloud.GetRange(ctx, name, off, length) })
}

func (a access) download(ctx context.Context, get func() (io.ReadCloser, error)) (io.ReadCloser, error) {
	if err := a.request(ctx); err != nil {
		return nil, err
	}
	r, err := get()
	if err != nil || a.dice() >= a.mood.Load().cut {
		return r, err
	}
	text, err := io.ReadAll(r)
	cut := bytes.NewReader(text[:int(a.dice()*float64(len(text)))])
	return io.NopCloser(io.MultiReader(cut, broken{})), err
}

// broken is the rest of a download that was cut off.
type broken struct{}

func (broken) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }

// change is a request that may take effect when its sender has given up.
func (a access) change(ctx context.Context, do func() error) error {
	err := a.request(ctx)
	if err == nil {
		return do()
	}
	if a.mood.Load().fail > 0 && a.dice() < 0.5 {
		time.AfterFunc(time.Duration(a.dice()*float64(lateBy)), func() { _ = do() })
	}
	return err
}

// Upload implements objstore.Bucket. One that fails may have stored all, or the first part.
func (a access) Upload(ctx context.Context, name string, r io.Reader, o ...objstore.ObjectUploadOption) error {
	text, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	if suffix := a.refuse.Load(); suffix != nil && strings.HasSuffix(name, *suffix) {
		return errCloud
	}
	return a.change(ctx, func() error { return a.store(ctx, name, text, o...) })
}

func (a access) store(ctx context.Context, name string, text []byte, o ...objstore.ObjectUploadOption) error {
	cut := a.dice() < a.mood.Load().cut
	if cut && ctx.Err() == nil && !strings.HasSuffix(name, ".json") && a.dice() < 0.5 { // what is small comes whole
		text = text[:int(a.dice()*float64(len(text)))]
	}
	if err := a.cloud.Upload(ctx, name, bytes.NewReader(text), o...); err != nil {
		return err
	}
	a.note(name, true)
	if cut {
		return errCloud
	}
	return nil
}

// Delete implements objstore.Bucket.
func (a access) Delete(ctx context.Context, name string) error {
	return a.change(ctx, func() error {
		if err := a.cloud.Delete(ctx, name); err != nil {
			return err
		}
		a.note(name, false)
		if a.dice() < a.mood.Load().cut {
			return errCloud
		}
		return nil
	})
}
