// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"bytes"
	"context"
	"io"
	"sync"
	"time"

	"github.com/thanos-io/objstore"
)

// cost is what an operation has used.
type cost struct {
	bytes    int64 // read from blocks on disk, or transferred to and from a bucket
	requests int64 // to a bucket
	// depth is the number of reads and requests that have followed each other. Concurrent ones count
	// once, so the operation has lasted at least depth times the latency.
	depth float64
}

// meter counts and delays all reads of a trial. It knows nothing of package progress.
type meter struct {
	mu        sync.Mutex
	used      cost
	latency   time.Duration // of each read and request
	busyUntil time.Time
	alarmAt   int64
	alarm     chan struct{} // closed once used.bytes exceeds alarmAt
}

// reset starts a measurement.
func (m *meter) reset(latency time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used, m.latency, m.busyUntil = cost{}, latency, time.Time{}
}

func (m *meter) total() cost {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.used
}

// isBusy reports whether a read or a request is under way.
func (m *meter) isBusy() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.busyUntil.Before(time.Now())
}

// after returns a channel that is closed during the read that exceeds n more bytes.
func (m *meter) after(n int64) <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.alarmAt, m.alarm = m.used.bytes+n, make(chan struct{})
	return m.alarm
}

// charge records one read or request, and waits for its latency.
func (m *meter) charge(ctx context.Context, size, requests int) {
	m.mu.Lock()
	latency := m.latency
	m.used.bytes += int64(size)
	m.used.requests += int64(requests)
	if latency > 0 {
		end := time.Now().Add(latency)
		m.used.depth += float64(min(end.Sub(m.busyUntil), latency)) / float64(latency)
		m.busyUntil = end
	}
	if m.alarm != nil && m.used.bytes > m.alarmAt {
		close(m.alarm)
		m.alarm = nil
	}
	m.mu.Unlock()
	if latency > 0 {
		pause(ctx, latency)
	}
}

// meteredBucket is the connection of one process to a bucket. Requests fail once it is killed.
type meteredBucket struct {
	objstore.Bucket
	meter  *meter
	killed func() bool
}

func (b meteredBucket) request(ctx context.Context, size int) error {
	if !b.killed() {
		b.meter.charge(ctx, size, 1)
	}
	if b.killed() {
		return errBucket
	}
	return ctx.Err()
}

// Iter implements objstore.Bucket.
func (b meteredBucket) Iter(ctx context.Context, dir string, f func(string) error, o ...objstore.IterOption) error {
	if err := b.request(ctx, 0); err != nil {
		return err
	}
	return b.Bucket.Iter(ctx, dir, f, o...)
}

// IterWithAttributes implements objstore.Bucket.
func (b meteredBucket) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, o ...objstore.IterOption) error {
	if err := b.request(ctx, 0); err != nil {
		return err
	}
	return b.Bucket.IterWithAttributes(ctx, dir, f, o...)
}

// Exists implements objstore.Bucket.
func (b meteredBucket) Exists(ctx context.Context, name string) (bool, error) {
	if err := b.request(ctx, 0); err != nil {
		return false, err
	}
	return b.Bucket.Exists(ctx, name)
}

// Attributes implements objstore.Bucket.
func (b meteredBucket) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	if err := b.request(ctx, 0); err != nil {
		return objstore.ObjectAttributes{}, err
	}
	return b.Bucket.Attributes(ctx, name)
}

// Delete implements objstore.Bucket.
func (b meteredBucket) Delete(ctx context.Context, name string) error {
	if err := b.request(ctx, 0); err != nil {
		return err
	}
	return b.Bucket.Delete(ctx, name)
}

// Upload implements objstore.Bucket.
func (b meteredBucket) Upload(ctx context.Context, name string, r io.Reader, o ...objstore.ObjectUploadOption) error {
	content, err := io.ReadAll(r)
	if err == nil {
		err = b.request(ctx, len(content))
	}
	if err != nil {
		return err
	}
	return b.Bucket.Upload(ctx, name, bytes.NewReader(content), o...)
}

// Get implements objstore.Bucket.
func (b meteredBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.download(ctx, func() (io.ReadCloser, error) { return b.Bucket.Get(ctx, name) })
}

// GetRange implements objstore.Bucket.
func (b meteredBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	return b.download(ctx, func() (io.ReadCloser, error) { return b.Bucket.GetRange(ctx, name, off, length) })
}

func (b meteredBucket) download(ctx context.Context, open func() (io.ReadCloser, error)) (io.ReadCloser, error) {
	var content []byte
	r, err := open()
	if err == nil {
		defer r.Close()
		content, err = io.ReadAll(r)
	}
	if err := b.request(ctx, len(content)); err != nil {
		return nil, err
	}
	if err != nil {
		return nil, err
	}
	return objstore.NopCloserWithSize(bytes.NewReader(content)), nil
}
