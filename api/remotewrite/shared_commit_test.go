// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

const (
	sendInterval = 15 * time.Second
	// learningRounds is the number of writes that show how long a sender pauses.
	learningRounds = 2
	longestWait    = time.Second/2 + entry.MaxGather
)

// beatReceiver is a receiver whose proposer waits for the beat like that of a leader.
type beatReceiver struct {
	*receiver
	remotewrite.Proposer
	t          *testing.T
	began      time.Time
	queue      *entry.Queue[struct{}]
	commitTime time.Duration

	mu           sync.Mutex // protects the fields below
	commits      int
	largestBatch int
}

func simulateReceiver(t *testing.T, change func(*remotewrite.Config), test func(*testing.T, *beatReceiver)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &beatReceiver{t: t, began: time.Now(), commitTime: time.Millisecond}
		r.queue = entry.NewQueue(func(batch []struct{}) { r.commit(len(batch)) })
		r.receiver = newReceiver(t, func(c *remotewrite.Config) {
			r.Proposer, c.Proposer = c.Proposer, r
			if change != nil {
				change(c)
			}
		})
		test(t, r)
	})
}

func (r *beatReceiver) ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error) {
	if mode.OnBeat {
		<-r.queue.Add(mode.Schedule.Gathered, len(data), struct{}{}).Done()
	} else {
		r.commit(1)
	}
	return r.Proposer.ProposeWith(ctx, data, mode)
}

func (r *beatReceiver) commit(entries int) {
	time.Sleep(r.commitTime)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.commits++
	r.largestBatch = max(r.largestBatch, entries)
}

// origin is where a request seems to come from.
type origin struct{ connection, forwardedFor string }

func direct(host, port int) origin {
	return origin{connection: fmt.Sprintf("10.0.%d.%d:%d", host/256, host%256, port)}
}

func proxied(host, port int) origin {
	return origin{connection: fmt.Sprint("10.1.0.1:", port), forwardedFor: fmt.Sprintf("10.0.%d.%d, 10.2.0.%d", host/256, host%256, port%7)}
}

// send writes the current time to n series, and returns how long it waited for other writes.
func (r *beatReceiver) send(from origin, name string, n int) time.Duration {
	var message prompb.WriteRequest
	for i := range n {
		message.Timeseries = append(message.Timeseries, series(fmt.Sprint(name, "_", i), at(time.Since(r.began).Milliseconds(), 1)))
	}
	req := httptest.NewRequest(http.MethodPost, "/api/v1/write", bytes.NewReader(snappy.Encode(nil, marshal(r.t, &message))))
	req.RemoteAddr = from.connection
	if from.forwardedFor != "" {
		req.Header.Set("X-Forwarded-For", from.forwardedFor)
	}
	w, start := httptest.NewRecorder(), time.Now()
	r.handler.ServeHTTP(w, req)
	assert.Equal(r.t, http.StatusNoContent, w.Code, w.Body.String())
	return time.Since(start) - r.commitTime
}

// fleet runs senders that write once per interval, spread evenly over the given time. It returns
// the longest wait and the number of commits in their first round after learningRounds.
func (r *beatReceiver) fleet(senders int, spread time.Duration, write func(sender, round int) time.Duration) (longest time.Duration, commits int) {
	for round := range learningRounds + 1 {
		time.Sleep(sendInterval - time.Since(r.began)%sendInterval)
		r.mu.Lock()
		longest, r.commits = 0, 0
		r.mu.Unlock()
		var all sync.WaitGroup
		for sender := range senders {
			all.Go(func() {
				time.Sleep(time.Duration(sender) * spread / time.Duration(senders))
				waited := write(sender, round)
				r.mu.Lock()
				defer r.mu.Unlock()
				longest = max(longest, waited)
			})
		}
		all.Wait()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return longest, r.commits
}

// devices is a fleet of senders that have one series and an address each.
func (r *beatReceiver) devices(senders int, spread time.Duration) (longest time.Duration, commits int) {
	return r.fleet(senders, spread, func(sender, _ int) time.Duration {
		return r.send(direct(sender, 1), fmt.Sprint("device", sender), 1)
	})
}

func TestPeriodicSendersShareCommits(t *testing.T) {
	for name, from := range map[string]func(sender, round int) origin{
		"a new connection for each write": direct,
		"behind a NAT":                    func(sender, _ int) origin { return direct(0, sender) },
		"behind a proxy":                  func(sender, round int) origin { return proxied(sender, (sender+round)%3) },
	} {
		t.Run(name, func(t *testing.T) {
			simulateReceiver(t, nil, func(t *testing.T, r *beatReceiver) {
				longest, commits := r.fleet(200, 10*time.Second, func(sender, round int) time.Duration {
					return r.send(from(sender, round), fmt.Sprint("device", sender), 2)
				})
				require.LessOrEqual(t, longest, longestWait)
				require.LessOrEqual(t, commits, 25, "two commits per second, and a few until the rate is known")
			})
		})
	}
}

func TestOTLPSendersShareCommits(t *testing.T) {
	simulateReceiver(t, nil, func(t *testing.T, r *beatReceiver) {
		otlp := r.otlp
		_, commits := r.fleet(200, 10*time.Second, func(sender, round int) time.Duration {
			client := receiver{otlp: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
				req.RemoteAddr = direct(sender, 1).connection
				otlp.ServeHTTP(w, req)
			})}
			m := newResource()
			point := m.add(fmt.Sprint("device", sender)).SetEmptyGauge().DataPoints().AppendEmpty()
			point.SetTimestamp(stamp(int64(round)))
			point.SetDoubleValue(1)
			assert.Equal(t, http.StatusOK, client.export(t, m.md, typeV1).code)
			return 0
		})
		require.LessOrEqual(t, commits, 25)
	})
}

// A sender that sends its next write as soon as it has the answer never waits, although the periodic
// senders beside it do. It pauses between its bursts, and each of its series is written only once in
// an interval.
func TestBusySendersDoNotWait(t *testing.T) {
	const host, requests = 1000, 30
	for name, from := range map[string]func(shard, request, round int) origin{
		"one connection":               func(shard, _, _ int) origin { return direct(host, shard) },
		"new connections":              func(shard, request, round int) origin { return direct(host, 1000*shard+requests*round+request) },
		"a proxy":                      func(_, request, _ int) origin { return proxied(host, request) },
		"an anonymous pool of proxies": func(_, request, _ int) origin { return direct(host+request%2, 1) },
		"an anonymous proxy that takes its connections in turn": func(shard, request, round int) origin {
			return direct(host, 1000*shard+(requests*round+request)%(requests+1))
		},
	} {
		for _, shards := range []int{1, 4} {
			t.Run(fmt.Sprint(name, "/", shards), func(t *testing.T) {
				simulateReceiver(t, nil, func(t *testing.T, r *beatReceiver) {
					var busy sync.WaitGroup
					for shard := range shards {
						busy.Go(func() {
							time.Sleep(time.Second)
							for round := range learningRounds + 1 {
								time.Sleep(sendInterval)
								for i := range requests {
									assert.Zero(t, r.send(from(shard, i, round), fmt.Sprintf("shard%d_part%d", shard, i), 1))
								}
							}
						})
					}
					longest, _ := r.devices(40, 3*time.Second)
					busy.Wait()
					require.Positive(t, longest)
				})
			})
		}
	}
}

func TestSlowCommitIsNoPause(t *testing.T) {
	simulateReceiver(t, nil, func(t *testing.T, r *beatReceiver) {
		r.commitTime = 3 * time.Second
		var all sync.WaitGroup
		for sender := range 50 {
			all.Go(func() {
				for range learningRounds + 2 {
					assert.Zero(t, r.send(direct(sender, 1), fmt.Sprint("server", sender), 1))
				}
			})
		}
		all.Wait()
	})
}

func TestOccasionalWritesDoNotWait(t *testing.T) {
	for senders, spread := range map[int]time.Duration{1: 0, 4: 0, 15: 14 * time.Second} {
		simulateReceiver(t, nil, func(t *testing.T, r *beatReceiver) {
			longest, _ := r.devices(senders, spread)
			require.Zero(t, longest, "%d senders", senders)
		})
	}
}

func TestLargeWritesAndNewSeriesDoNotWait(t *testing.T) {
	simulateReceiver(t, nil, func(t *testing.T, r *beatReceiver) {
		longest, _ := r.fleet(20, time.Second, func(sender, round int) time.Duration {
			switch sender {
			case 10:
				waited := r.send(direct(sender, 1), "large", 2000)
				assert.True(t, waited == 0 || round == 0, "only its new series need a second entry")
			case 11:
				assert.Zero(t, r.send(direct(sender, 1), fmt.Sprint("new", round), 1))
			default:
				return r.send(direct(sender, 1), fmt.Sprint("device", sender), 1)
			}
			return 0
		})
		require.Positive(t, longest)
	})
}

// Senders that all write at the same second must not use up the connections or the memory.
func TestWaitingWritesAreLimited(t *testing.T) {
	simulateReceiver(t, func(c *remotewrite.Config) { c.MaxWaiting = 20 }, func(t *testing.T, r *beatReceiver) {
		_, commits := r.devices(200, 400*time.Millisecond)
		require.Equal(t, 20, r.largestBatch)
		require.Less(t, commits, 20)
	})
	simulateReceiver(t, func(c *remotewrite.Config) { c.MaxInFlightBytes = 256 << 10 }, func(t *testing.T, r *beatReceiver) {
		longest, _ := r.devices(200, 400*time.Millisecond) // It fails on a rejection.
		require.Positive(t, longest)
	})
}
