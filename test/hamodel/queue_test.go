// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"fmt"
	"math/rand/v2"

	"github.com/cespare/xxhash/v2"
)

// request is a remote-write request.
type request struct {
	at      int64 // The time at which the cluster applies it.
	replica int
	name    string // Value of the replica label.
	points  []point
}

type queueConfig struct {
	batchSize int
	deadline  int64 // The time after which a shard sends an incomplete batch.
	shards    []shardConfig
}

type shardConfig struct {
	lag int64 // Constant delay of all samples.
	// pace is the time that a request takes, as a fraction of the time in which its samples were
	// queued. It determines how fast the shard catches up.
	pace float64
}

func drawQueue(r *rand.Rand) queueConfig {
	q := queueConfig{batchSize: pick(r, 10, 40, 2000), deadline: pick(r, second, 5*second, 5*second)}
	common := pick(r, 0, 0, 0, between(r, 0, 25*second))
	for range pick(r, 1, 2, 3, 4, 4) {
		q.shards = append(q.shards, shardConfig{common + pick(r, 0, between(r, 0, 4*second)), 0.3 * r.Float64()})
	}
	return q
}

// queueDelay is how long the cluster waits for an overdue sample before it considers a replica dead.
const queueDelay = 10 * second

// usualLag returns the longest time that a sample is queued if there is no fault.
func (q queueConfig) usualLag() (lag int64) {
	for _, s := range q.shards {
		lag = max(lag, s.lag+q.deadline+int64(s.pace*float64(q.deadline)))
	}
	return lag
}

func (q queueConfig) String() string {
	text := fmt.Sprintf("batches of %d or after %s s, shards lag by", q.batchSize, seconds(q.deadline))
	for _, s := range q.shards {
		text += " " + seconds(s.lag)
	}
	return text
}

type queued struct {
	at int64
	point
}

// send returns the requests that deliver the commits of one process. When the process stops, it
// either flushes its queue or loses it.
func (r *replica) send(name string, commits []commit, stop int64, flush bool) (out []request) {
	config := r.queues[r.index]
	shards := make([][]queued, len(config.shards))
	salt := r.rand.Uint64() // Prometheus shards by series reference, which differs between servers.
	for _, c := range commits {
		for _, p := range c.points {
			i := rand.NewPCG(salt, xxhash.Sum64String(p.text)).Uint64() % uint64(len(shards))
			shards[i] = append(shards[i], queued{c.at + config.shards[i].lag, p})
		}
	}
	for i, queue := range shards {
		for _, req := range r.drain(i, queue) {
			if _, down := r.faultAt(outage, 0, 0, stop); req.at > stop && (!flush || down) {
				break
			}
			req.at, req.replica, req.name = min(req.at, stop), r.index, name
			out = append(out, req)
		}
	}
	return out
}

// drain returns the requests of one shard, which sends one request at a time.
func (r *replica) drain(shard int, queue []queued) (out []request) {
	config := r.queues[r.index]
	for now := int64(0); len(queue) > 0; {
		due := queue[0].at + config.deadline
		if len(queue) >= config.batchSize {
			due = min(due, queue[config.batchSize-1].at)
		}
		now = max(now, due)
		var points []point
		for _, x := range queue[:min(len(queue), config.batchSize)] {
			if x.at <= now {
				points = append(points, x.point)
			}
		}
		now += 5 + int64(config.shards[shard].pace*float64(queue[len(points)-1].at-queue[0].at))
		now = r.nextAttempt(shard, now)
		out, queue = append(out, request{at: now, points: points}), queue[len(points):]
		if r.rand.IntN(25) == 0 { // The response is lost, so the shard repeats the request.
			now = r.nextAttempt(shard, now+between(r.rand, 30, 2*second))
			out = append(out, request{at: now, points: points})
		}
	}
	return out
}

// nextAttempt returns the first time from t on at which a request of the shard succeeds.
func (r *replica) nextAttempt(shard int, t int64) int64 {
	if f, ok := r.faultAt(hang, r.index, shard, t); ok {
		return r.nextAttempt(shard, f.to)
	}
	if f, ok := r.faultAt(outage, 0, 0, t); ok {
		return r.nextAttempt(shard, f.to+between(r.rand, 0, 30*second)) // Each shard has its own backoff.
	}
	return t
}
