// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/internal/redact"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Only the leader uploads, so a leader that cannot use the bucket must step down in favor of a node
// that can. Every node tests its read access when it looks for the owner record. Write access is
// tested only when it is in doubt, by writing and deleting a small object. The leader and the
// followers run the same tests, so that they agree about a fault that they share.

const (
	// accessInterval is how often the access is tested on the leader, and on other nodes while it
	// is in doubt.
	accessInterval = 5 * time.Second
	// slowRequest is the duration after which a test counts as failed, even if it is still running.
	slowRequest = 5 * time.Second
	// writeTestTimeout limits a test of the write access.
	writeTestTimeout = 30 * time.Second
	// writeTestPrefix is followed by the node ID.
	writeTestPrefix = "deucalion-write-test-"
)

// accessState holds the evidence about this node's access to the bucket. Safe for concurrent use.
type accessState struct {
	mu            sync.Mutex
	read, write   accessTest
	uploadFailed  bool      // Whether an upload has failed since the last test of the write access.
	uploads       int       // The number of uploads in flight.
	uploadsActive time.Time // When an upload last started or completed.
}

// accessTest is the state of one kind of test.
type accessTest struct {
	running time.Time // The start of the test in flight, or zero.
	result  health.Result
}

func (t accessTest) current(verb string) health.Result {
	if !t.running.IsZero() && time.Since(t.running) > slowRequest {
		return health.Degradedf("cannot %s the bucket: no response within %s", verb, slowRequest)
	}
	return t.result
}

// run calls request and records the outcome in t, which is a field of a.
func (a *accessState) run(t *accessTest, verb string, request func() error) error {
	a.mu.Lock()
	t.running = time.Now()
	a.mu.Unlock()
	err := request()
	a.mu.Lock()
	defer a.mu.Unlock()
	t.result = health.OK()
	if err != nil {
		t.result = health.Degradedf("cannot %s the bucket: %v", verb, redact.Error(err))
	}
	*t = accessTest{result: t.current(verb)}
	return err
}

func (a *accessState) testRead(request func() error) error { return a.run(&a.read, "read", request) }

func (a *accessState) testWrite(request func() error) error {
	a.mu.Lock()
	a.uploadFailed = false
	a.mu.Unlock()
	return a.run(&a.write, "write to", request)
}

func (a *accessState) result() health.Result {
	a.mu.Lock()
	defer a.mu.Unlock()
	read, write := a.read.current("read"), a.write.current("write to")
	if read.State != health.Degraded && write.State == health.Degraded {
		return write
	}
	return read
}

// writesInDoubt reports whether a write has failed or is making no visible progress.
func (a *accessState) writesInDoubt() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.uploadFailed || a.write.result.State == health.Degraded || a.uploads > 0 && time.Since(a.uploadsActive) > slowRequest
}

// observedBucket records the outcome of uploads.
type observedBucket struct {
	objstore.Bucket
	access *accessState
}

// Upload implements objstore.Bucket.
func (b observedBucket) Upload(ctx context.Context, name string, r io.Reader, options ...objstore.ObjectUploadOption) error {
	b.access.countUpload(1, false)
	err := b.Bucket.Upload(ctx, name, r, options...)
	b.access.countUpload(-1, err != nil && ctx.Err() == nil)
	return err
}

func (a *accessState) countUpload(delta int, failed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.uploads, a.uploadsActive, a.uploadFailed = a.uploads+delta, time.Now(), a.uploadFailed || failed
}

// checkAccess is the health check for health.BucketAccess.
func (s *shipper) checkAccess() health.Result {
	result := s.access.result()
	if result.State == health.Healthy && s.usesOtherBucket() {
		return health.Degradedf("this node uses another bucket than the majority of the voters; check its --objstore.config-file and mounts")
	}
	return result
}

// usesOtherBucket reports whether a majority of the voters disagrees with this node about the
// presence of the owner record.
func (s *shipper) usesOtherBucket() bool {
	own := s.lastRecordCheck()
	return s.voterRecordChecks().Holds(func(x voterCheck) bool { return contradict(x.OwnerRecordCheck, own) })
}

// leaderLacksAccess reports whether another node leads and cannot use the bucket.
func (s *shipper) leaderLacksAccess() bool {
	for _, r := range s.opts.Cluster.Roster.Reports() {
		if r.Leader && r.Fitness.IsUnfit(health.BucketAccess) {
			return true
		}
	}
	return false
}

// watchWrites tests the write access while it is in doubt, or while the leader needs to know
// whether this node could do better. It returns when ctx is canceled.
func (s *shipper) watchWrites(ctx context.Context) {
	var last time.Time
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, pollInterval) {
		if time.Since(last) < accessInterval || !s.access.writesInDoubt() && !s.leaderLacksAccess() {
			continue
		}
		last = time.Now()
		// watchRecord reports a bucket that cannot be opened or is the wrong one.
		if b, err := s.open(); err == nil && !s.usesOtherBucket() {
			s.writeTestObject(ctx, b)
		}
	}
}

func (s *shipper) writeTestObject(ctx context.Context, b objstore.Bucket) {
	ctx, cancel := context.WithTimeout(ctx, writeTestTimeout)
	defer cancel()
	name := writeTestPrefix + s.opts.Cluster.ID()
	err := s.access.testWrite(func() error { return b.Upload(ctx, name, strings.NewReader("This object can be deleted.\n")) })
	if err != nil {
		return // checkAccess reports the error.
	}
	if err := b.Delete(ctx, name); err != nil {
		s.opts.Logger.Debug("Cannot delete the test object; the next test overwrites it", "object", name, "err", err)
	}
}
