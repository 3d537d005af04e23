// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// spyBucket counts requests and downloaded blocks. Its hook, if set, runs before each request, and
// can fail it.
type spyBucket struct {
	objstore.Bucket
	hook func(op, name string) error

	mu                  sync.Mutex
	requests, downloads int
}

func (b *spyBucket) before(op, name string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.requests++
	if op == "get" && path.Base(name) == bucket.IndexFile {
		b.downloads++
	}
	if b.hook == nil {
		return nil
	}
	return b.hook(op, name)
}

func (b *spyBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := b.before("get", name); err != nil {
		return nil, err
	}
	return b.Bucket.Get(ctx, name)
}

func (b *spyBucket) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	if err := b.before("stat", name); err != nil {
		return objstore.ObjectAttributes{}, err
	}
	return b.Bucket.Attributes(ctx, name)
}

func (b *spyBucket) Iter(ctx context.Context, dir string, f func(string) error, options ...objstore.IterOption) error {
	if err := b.before("list", dir); err != nil {
		return err
	}
	return b.Bucket.Iter(ctx, dir, f, options...)
}

func (b *spyBucket) Upload(ctx context.Context, name string, r io.Reader, options ...objstore.ObjectUploadOption) error {
	if err := b.before("put", name); err != nil {
		return err
	}
	return b.Bucket.Upload(ctx, name, r, options...)
}

func (b *spyBucket) Delete(ctx context.Context, name string) error {
	if err := b.before("delete", name); err != nil {
		return err
	}
	return b.Bucket.Delete(ctx, name)
}

// killAt returns a context and a bucket that both end at the first request for which isLast is true.
// As after a kill, no later request has any effect.
func killAt(ctx context.Context, b objstore.Bucket, isLast func(op, name string) bool) (context.Context, *spyBucket) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, &spyBucket{Bucket: b, hook: func(op, name string) error {
		if ctx.Err() == nil && !isLast(op, name) {
			return nil
		}
		cancel(nil)
		return &fs.PathError{Op: op, Path: name, Err: context.Canceled}
	}}
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// inProcess returns an endpoint that reaches c without a network, for simulated time.
func (c *fakeCluster) inProcess() client.Endpoint {
	return client.Endpoint{URL: c.api.URL, Client: &http.Client{Transport: transportFunc(func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		c.ServeHTTP(w, r)
		if err := r.Context().Err(); err != nil {
			return nil, err
		}
		resp := w.Result()
		resp.Request = r
		return resp, nil
	})}}
}

func clusterOf(t *testing.T, blocks int) *fakeCluster {
	return newCluster(t, "a", "eu", slices.Repeat([]string{"m"}, blocks)...)
}

func TestKilledBackupRedoesOneBlock(t *testing.T) {
	const blocks = 3
	c := clusterOf(t, blocks)
	for last, finished := 1, false; !finished; last++ {
		synctest.Test(t, func(t *testing.T) {
			b, requests := objstore.NewInMemBucket(), 0
			ctx, killed := killAt(t.Context(), b, func(op, _ string) bool {
				if op == "put" || op == "delete" {
					requests++
				}
				return requests == last
			})
			c.exports = 0
			_, err := NewRepository(killed, c.tempDir, quiet).Take(ctx, c.inProcess())
			finished = ctx.Err() == nil
			repo := NewRepository(b, c.tempDir, quiet)
			if err != nil {
				_, err = repo.Select(t.Context(), Selector{})
				require.ErrorIs(t, err, errNoBackup)
			}
			time.Sleep(2 * leaseTTL)
			require.NoError(t, repo.collectGarbage(t.Context()))

			made, err := repo.Take(t.Context(), c.inProcess())
			require.NoError(t, err)
			require.LessOrEqual(t, c.exports, blocks+1, "killed at write %d", last)
			require.NoError(t, verifyBackup(t, b, made))
			_, err = repo.Prune(t.Context(), made, 1)
			require.NoError(t, err)
			require.Equal(t, 1+blocks, topLevel(t, b), "killed at write %d", last)
		})
	}
}

// interruptBackup kills a backup once it has stored some more blocks.
func interruptBackup(t *testing.T, c *fakeCluster, b objstore.Bucket, blocks int) {
	t.Helper()
	ctx, killed := killAt(t.Context(), b, func(op, name string) bool {
		if op == "put" && path.Base(name) == "tombstones" {
			blocks--
		}
		return blocks == 0
	})
	_, err := NewRepository(killed, c.tempDir, quiet).Take(ctx, c.inProcess())
	require.ErrorIs(t, err, context.Canceled)
}

func TestResumedBackupHasTheLaterChanges(t *testing.T) {
	const blocks = checkpointBlocks + 8
	b, c := objstore.NewInMemBucket(), clusterOf(t, blocks)
	interruptBackup(t, c, b, checkpointBlocks+2)
	c.set(0, "changed")
	interruptBackup(t, c, b, 3)
	made := c.backUp(b)
	require.Equal(t, blocks+1, c.exports)
	require.Equal(t, c.backUp(objstore.NewInMemBucket()).Blocks, made.Blocks)
}

func TestAbandonedBackupIsRemoved(t *testing.T) {
	lost, other := clusterOf(t, 3), newCluster(t, "b", "us", "other")
	synctest.Test(t, func(t *testing.T) {
		b := objstore.NewInMemBucket()
		interruptBackup(t, lost, b, 2)
		for _, c := range []struct {
			after  time.Duration
			blocks int
		}{{abandonedAfter - time.Hour, 3}, {2 * time.Hour, 1}} {
			time.Sleep(c.after)
			_, err := NewRepository(b, other.tempDir, quiet).Take(t.Context(), other.inProcess())
			require.NoError(t, err)
			ids, err := bucket.IDs(t.Context(), objstore.NewPrefixedBucket(b, folder))
			require.NoError(t, err)
			require.Len(t, ids, c.blocks)
		}
		require.Equal(t, 3, topLevel(t, b), "expected two manifests and their block")
	})
}

func TestFailingTimeRangeDoesNotBlockTheBackupOfOthers(t *testing.T) {
	b, c := objstore.NewInMemBucket(), clusterOf(t, 3)
	c.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		fails := path.Base(r.URL.Path) == "export" && millis(r.FormValue("start")) == 0
		if fails {
			http.Error(w, "bad disk", http.StatusInternalServerError)
		}
		return fails
	}
	for _, metric := range []string{"m1", "m2", "m3"} {
		c.set(3, metric)
		_, err := takeBackup(t.Context(), b, c.api, quiet)
		require.ErrorContains(t, err, "bad disk")
	}
	require.Equal(t, 2+3, c.exports)
	require.Equal(t, 2+4, topLevel(t, b), "the blocks of the failed runs must not pile up")
	c.intercept = nil
	c.backUp(b)
	require.Equal(t, 2+3+1, c.exports)
	require.Equal(t, 1+4, topLevel(t, b))
}

func TestBackupOnlyListsOldBlocks(t *testing.T) {
	var requests []int
	for _, blocks := range []int{2, 20} {
		c, dir := clusterOf(t, blocks), t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			files, err := bucket.OpenPath(dir)
			require.NoError(t, err)
			b := &spyBucket{Bucket: files}
			repo, ctx := NewRepository(b, c.tempDir, quiet), t.Context()
			made, err := repo.Take(ctx, c.inProcess())
			require.NoError(t, err)
			remains := filepath.Join(dir, blockObject(made, 0, "index.0123456789abcdef.swap"))
			require.NoError(t, os.WriteFile(remains, nil, 0o600))
			require.NoError(t, os.Chtimes(remains, time.Unix(1, 0), time.Unix(1, 0)))

			b.requests, b.downloads = 0, 0
			c.set(1, "m") // The node reports a change, but exports the same block.
			_, err = repo.Take(ctx, c.inProcess())
			require.NoError(t, err)
			require.Zero(t, b.downloads)
			require.NoFileExists(t, remains, "the file of a killed upload must not stay")
			requests = append(requests, b.requests)
		})
	}
	require.Equal(t, requests[0], requests[1])
}

func TestEachBlockHasOneTurnPerPeriod(t *testing.T) {
	const blocks, days = 3000, 30
	for _, width := range []int64{compaction.Partition, copyWindow} {
		turns := map[int64]int{}
		for day := range days {
			previous, due := time.Unix(1_800_000_000, 0).Add(time.Duration(day)*24*time.Hour), 0
			for i := range int64(blocks) {
				if isDue(Block{MinTime: i * width, MaxTime: (i + 1) * width}, previous, previous.Add(24*time.Hour)) {
					due++
					turns[i]++
				}
			}
			require.InDelta(t, blocks/days, due, 5)
		}
		require.Len(t, turns, blocks)
	}
}

func TestBackupsRepairCorruptionWithinThePeriod(t *testing.T) {
	const blocks, day = 10, 24 * time.Hour
	for _, pauses := range [][]time.Duration{slices.Repeat([]time.Duration{day}, 30), {day, 22 * day, 7 * day}, {400 * day}} {
		c := clusterOf(t, blocks)
		synctest.Test(t, func(t *testing.T) {
			b := &spyBucket{Bucket: objstore.NewInMemBucket()}
			repo, ctx := NewRepository(b, c.tempDir, quiet), t.Context()
			first, err := repo.Take(ctx, c.inProcess())
			require.NoError(t, err)
			edit(t, b, blockObject(first, 3, "chunks/000001"), flipBit)
			b.downloads = 0
			for _, pause := range pauses {
				time.Sleep(pause)
				_, err := repo.Take(ctx, c.inProcess())
				require.NoError(t, err)
			}
			require.Equal(t, blocks+2, b.downloads, "each block is read once, and the repair reads its block twice more")
			require.NoError(t, verifyBackup(t, b, first))
		})
	}
}

func TestVerificationInTurnResumes(t *testing.T) {
	c := clusterOf(t, 10)
	synctest.Test(t, func(t *testing.T) {
		b := &spyBucket{Bucket: objstore.NewInMemBucket()}
		repo, ctx := NewRepository(b, c.tempDir, quiet), t.Context()
		_, err := repo.Take(ctx, c.inProcess())
		require.NoError(t, err)
		time.Sleep(verifyPeriod)
		b.downloads = 0
		killedCtx, killed := killAt(ctx, b, func(string, string) bool {
			b.mu.Lock() // The files of a block are downloaded in parallel.
			defer b.mu.Unlock()
			return b.downloads == 6
		})
		_, err = NewRepository(killed, c.tempDir, quiet).Take(killedCtx, c.inProcess())
		require.Error(t, err)
		_, err = repo.Take(ctx, c.inProcess())
		require.NoError(t, err)
		require.Equal(t, 10+1, b.downloads)
	})
}

func TestKilledVerifyResumes(t *testing.T) {
	b, c := &spyBucket{Bucket: objstore.NewInMemBucket()}, clusterOf(t, 5)
	made := c.backUp(b)
	b.downloads = 0
	ctx, killed := killAt(t.Context(), b, func(_, name string) bool { return strings.Contains(name, made.Blocks[3].ULID.String()) })
	require.Error(t, NewRepository(killed, c.tempDir, quiet).Verify(ctx, made, nil))
	for _, want := range []int{5, 10} {
		require.NoError(t, NewRepository(b, c.tempDir, quiet).Verify(t.Context(), made, nil))
		require.Equal(t, want, b.downloads)
	}
}

func TestRepeatedRestoreDownloadsOnlyTheRest(t *testing.T) {
	lowerLimit(t, &importLimit, BatchSize{Count: 1, Bytes: imports.BatchBytes})
	withoutFacts := func(b objstore.Bucket) {
		made := clusterOf(t, 3).backUp(b)
		made.facts = nil
		require.NoError(t, NewRepository(b, "", quiet).writeManifest(t.Context(), made))
	}
	longTerm := func(b objstore.Bucket) {
		for i := range 3 {
			uploadBlock(t, b, "eu", i, "m")
		}
	}
	for name, c := range map[string]struct {
		fill                   func(objstore.Bucket)
		otherMachine, toBucket bool
	}{
		"backup":                        {fill: func(b objstore.Bucket) { clusterOf(t, 3).backUp(b) }, otherMachine: true},
		"backup into a bucket":          {fill: func(b objstore.Bucket) { clusterOf(t, 3).backUp(b) }, otherMachine: true, toBucket: true},
		"backup of an earlier release":  {fill: withoutFacts},
		"long-term storage":             {fill: longTerm},
		"long-term storage to a bucket": {fill: longTerm, toBucket: true},
	} {
		t.Run(name, func(t *testing.T) {
			b, target := &spyBucket{Bucket: objstore.NewInMemBucket()}, newCluster(t, "new", "eu")
			if c.toBucket {
				target = bucketTarget(t, "1d")
			}
			c.fill(b)
			target.maxImports = 2
			require.ErrorContains(t, target.restore(b, Restore{AcceptGaps: true}), "no more imports")
			if c.otherMachine {
				target.tempDir = t.TempDir()
			}
			// The target has also lost a block since.
			target.maxImports, target.imported, b.downloads = 0, target.imported[1:], 0
			require.NoError(t, target.restore(b, Restore{}))
			require.Equal(t, 2, b.downloads)
			require.Equal(t, "m m m", target.restored())
			left, err := os.ReadDir(target.tempDir)
			require.NoError(t, err)
			require.Empty(t, left)
		})
	}
}

func TestRestoreSkipsAnUnreadableBlock(t *testing.T) {
	b, target := &spyBucket{Bucket: objstore.NewInMemBucket()}, newCluster(t, "new", "eu")
	made := newCluster(t, "a", "eu", "m0", "m1", "m2").backUp(b)
	b.hook = func(op, name string) error {
		if name == blockObject(made, 1, "index") {
			return &fs.PathError{Op: op, Path: name, Err: fs.ErrPermission}
		}
		return nil
	}
	require.ErrorIs(t, target.restore(b, Restore{AcceptGaps: true}), fs.ErrPermission)
	require.Equal(t, "m0 m2", target.restored())
}

func TestRestoreWaitsForOutages(t *testing.T) {
	lowerLimit(t, &importLimit, BatchSize{Count: 1, Bytes: imports.BatchBytes})
	const blocks = 4
	for _, down := range []string{"cluster", "bucket"} {
		// The short outages add up to more than the limit.
		for outage, succeeds := range map[time.Duration]bool{stallLimit / 2: true, 2 * stallLimit: false} {
			b, target := &spyBucket{Bucket: objstore.NewInMemBucket()}, newCluster(t, "new", "eu")
			clusterOf(t, blocks).backUp(b)
			synctest.Test(t, func(t *testing.T) {
				var until time.Time
				outages := 0
				isDown := func(service string) bool {
					if outages < min(target.imports, blocks-1) {
						outages, until = outages+1, time.Now().Add(outage)
					}
					return service == down && time.Now().Before(until)
				}
				b.hook = func(string, string) error {
					if isDown("bucket") {
						return errors.New("connection refused")
					}
					return nil
				}
				target.intercept = func(w http.ResponseWriter, _ *http.Request) bool {
					if isDown("cluster") {
						w.WriteHeader(http.StatusServiceUnavailable)
					}
					return isDown("cluster")
				}
				r := Restore{From: b, To: target.inProcess(), TempDir: target.tempDir, Logger: quiet}
				err := r.Run(t.Context())
				if !succeeds {
					require.ErrorContains(t, err, "no progress for 1h")
					return
				}
				require.NoError(t, err)
				require.Equal(t, blocks, target.imports)
			})
		}
	}
}

func TestBackupEndsOnlyIfItStalls(t *testing.T) {
	for delay, succeeds := range map[time.Duration]bool{stallLimit / 2: true, 3 * stallLimit: false} {
		c := clusterOf(t, 30)
		synctest.Test(t, func(t *testing.T) {
			c.beforeExport = func(int) { time.Sleep(delay) }
			_, err := NewRepository(objstore.NewInMemBucket(), c.tempDir, quiet).Take(t.Context(), c.inProcess())
			if succeeds {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, "no progress for 1h", "renewals of the lease are no progress")
			}
		})
	}
}

func TestBackupWaitsForAPruneThatProgresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := objstore.NewInMemBucket()
		r := NewRepository(b, "", quiet)
		garbage := &Backup{name: "old"}
		for i := range uint64(200) {
			garbage.Blocks = append(garbage.Blocks, Block{ULID: ulid.MustNew(i, nil)})
			put(t, b, blockObject(garbage, int(i), "index"), "x")
		}
		require.NoError(t, r.discard(t.Context(), garbage))
		pruned := make(chan error)
		go func() { pruned <- NewRepository(slowDeletes{b}, "", quiet).collectGarbage(t.Context()) }()
		synctest.Wait()
		start := time.Now()
		l, err := r.acquire(t.Context(), "x"+runningSuffix)
		require.NoError(t, err)
		defer l.release(t.Context())
		require.NoError(t, l.protect(t.Context()))
		require.Greater(t, time.Since(start), stallLimit)
		require.NoError(t, <-pruned)
	})
}

type slowDeletes struct{ objstore.Bucket }

func (b slowDeletes) Delete(ctx context.Context, name string) error {
	time.Sleep(20 * time.Second)
	return b.Bucket.Delete(ctx, name)
}

// shortConnections breaks off each download after a few MiB.
type shortConnections struct {
	objstore.Bucket
	content []byte
	sent    *int
}

func (b shortConnections) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.GetRange(ctx, name, 0, -1)
}

func (b shortConnections) GetRange(_ context.Context, _ string, off, _ int64) (io.ReadCloser, error) {
	rest := b.content[off:]
	part := rest[:min(len(rest), 5*maxReread/2)]
	*b.sent += len(part)
	end := io.ErrUnexpectedEOF
	if len(part) == len(rest) {
		end = io.EOF
	}
	return io.NopCloser(io.MultiReader(bytes.NewReader(part), iotest.ErrReader(end))), nil
}

func TestBrokenDownloadContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := shortConnections{objstore.NewInMemBucket(), bytes.Repeat([]byte("1234567"), 8*maxReread), new(int)}
		r, err := retryingBucket{b, quiet}.Get(t.Context(), "x")
		require.NoError(t, err)
		defer r.Close()
		var got bytes.Buffer
		_, err = io.Copy(struct{ io.Writer }{&got}, r)
		require.NoError(t, err)
		require.True(t, bytes.Equal(b.content, got.Bytes()))
		require.Less(t, *b.sent, 2*len(b.content))
	})
}
