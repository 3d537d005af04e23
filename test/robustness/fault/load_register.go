// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	// Writes per register; limits the cost of the linearizability check.
	registerWrites   = 300
	registerAttempts = 20              // attempts per write
	registerTimeout  = 2 * time.Second // timeout of one write attempt or one read
	// Timeout of a read through the load balancer, which may first have to eject a node.
	balancedTimeout = 5 * time.Second
	registerAhead   = 60 * time.Second // a register is read at its base time plus this offset
	// probeClient identifies the nemesis in a history. The workload's clients have lower numbers.
	probeClient = 9
)

// Registers is a workload that writes and reads series and records the history of these operations.
// Each series is a monotonic register: the k-th write stores the value k at k milliseconds after a
// base time, and a read returns the last sample. A read therefore reflects all earlier writes,
// regardless of the order in which they arrived.
type Registers struct {
	targets  []*client.Client // the nodes, plus one entry for the load balancer per node
	balanced *client.Client   // the load balancer, which Grafana would query
	begin    time.Time
	runLabel string // value of the "run" label

	gaps         *Gaps
	pace         time.Duration // mean pause between two operations of a client
	maxStaleness time.Duration

	stop context.CancelFunc
	wg   sync.WaitGroup

	mu       sync.Mutex // protects the fields below
	current  *register
	old      []*register // earlier registers, whose histories have not been checked yet
	count    int
	counts   RegisterCounts
	failed   string // error of the last failed read through the load balancer
	findings []string
}

// RegisterCounts counts the operations of a Registers workload.
type RegisterCounts struct {
	Writes       int `json:"writes"`        // acknowledged writes
	Unknown      int `json:"unknown"`       // abandoned writes, whose outcome is unknown
	Linearizable int `json:"linearizable"`  // successful reads at the default level
	Bounded      int `json:"bounded"`       // successful reads with bounded staleness
	Local        int `json:"local"`         // successful reads of a node's local state
	MinIndex     int `json:"min_index"`     // successful read-your-writes reads
	Unanswered   int `json:"unanswered"`    // failed reads, which are allowed
	Judged       int `json:"judged"`        // operations in linearizable histories
	BalancerErrs int `json:"balancer_errs"` // failed bounded reads through the load balancer
}

// StartRegisters starts three writers and six readers, which run until Stop. run is a label value
// that distinguishes their series from those of other workloads.
func StartRegisters(s *System, run string, seed uint64, pace time.Duration, gaps *Gaps) *Registers {
	ctx, cancel := context.WithCancel(context.Background())
	r := &Registers{begin: time.Now(), runLabel: run, gaps: gaps, pace: pace, maxStaleness: s.timeouts.staleness, stop: cancel}
	for _, n := range s.Nodes {
		r.targets = append(r.targets, n.Client())
	}
	r.balanced = client.New(s.Balancer)
	for range s.Nodes {
		r.targets = append(r.targets, r.balanced)
	}
	r.rotateLocked()
	for i := range 3 {
		r.start(ctx, seed, 3*i, r.writer)
		r.start(ctx, seed, 3*i+1, r.linearizable)
		r.start(ctx, seed, 3*i+2, r.bounded)
	}
	return r
}

func (r *Registers) start(ctx context.Context, seed uint64, client int, loop func(context.Context, int, *rand.Rand)) {
	rng := rand.New(rand.NewPCG(seed, uint64(1000+client)))
	r.wg.Go(func() {
		for ctx.Err() == nil {
			loop(ctx, client, rng)
			pause(ctx, between(rng, 0, 2*r.pace))
		}
	})
}

// Stop stops the writers and readers and waits for them to return.
func (r *Registers) Stop() {
	r.stop()
	r.wg.Wait()
	for _, c := range r.targets {
		c.Close()
	}
}

func (r *Registers) now() int64 { return time.Since(r.begin).Nanoseconds() }

func (r *Registers) rotateLocked() {
	if r.current != nil {
		r.old = append(r.old, r.current)
	}
	r.count++
	r.current = &register{number: r.count, base: time.Now().UnixMilli()}
}

// nextWrite returns the current register and the next value to write to it.
func (r *Registers) nextWrite() (*register, int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current.sent == registerWrites {
		r.rotateLocked()
	}
	r.current.sent++
	return r.current, r.current.sent
}

func (r *Registers) inUse() *register {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.current
}

// stalenessProbe returns the newest register in which a stale read is detectable. A register that is
// younger than the staleness limit is unsuitable, because any result would be valid.
func (r *Registers) stalenessProbe() *register {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.oldestAllowed(r.current) > 0 || len(r.old) == 0 {
		return r.current
	}
	return r.old[len(r.old)-1]
}

// oldestAllowed returns the lowest value that a bounded read may return if it starts now.
func (r *Registers) oldestAllowed(reg *register) int64 {
	return reg.ackedAt(r.now() - r.maxStaleness.Nanoseconds())
}

// updateCounts calls f with the lock held.
func (r *Registers) updateCounts(f func(*RegisterCounts)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.counts)
}

func (r *Registers) findf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.findings) < 20 {
		r.findings = append(r.findings, fmt.Sprintf(format, args...))
	}
}

func (r *Registers) any(rng *rand.Rand) *client.Client { return r.targets[rng.IntN(len(r.targets))] }

// writer writes one value. It retries on random targets until the write is acknowledged or the
// attempts are used up.
func (r *Registers) writer(ctx context.Context, id int, rng *rand.Rand) {
	reg, v := r.nextWrite()
	body, err := r.encode(reg, v)
	if err != nil {
		r.findf("encode: %v", err)
		return
	}
	call := r.now()
	for try := 0; try < registerAttempts && ctx.Err() == nil; try++ {
		index, err := r.write(ctx, r.any(rng), body)
		if err == nil {
			r.acknowledge(id, reg, v, call)
			if index != "" && rng.IntN(3) == 0 {
				r.readOwnWrite(ctx, reg, v, index, r.any(rng))
			}
			return
		}
		pause(ctx, time.Duration(rng.IntN(50))*time.Millisecond)
	}
	reg.recordUnknownWrite(id, v, call)
	r.updateCounts(func(c *RegisterCounts) { c.Unknown++ })
}

// writeThrough writes one value through a node, retrying until ctx is done. It returns the register
// that holds the value.
func (r *Registers) writeThrough(ctx context.Context, n *Node) (*register, error) {
	reg, v := r.nextWrite()
	body, err := r.encode(reg, v)
	if err != nil {
		return nil, err
	}
	c := n.Client()
	defer c.Close()
	call := r.now()
	err = local.Poll(ctx, func(ctx context.Context) error {
		_, err := r.write(ctx, c, body)
		return err
	})
	if err != nil {
		reg.recordUnknownWrite(probeClient, v, call)
		return nil, err
	}
	r.acknowledge(probeClient, reg, v, call)
	return reg, nil
}

func (r *Registers) encode(reg *register, v int64) ([]byte, error) {
	return client.Encode([]prompb.TimeSeries{{
		Labels:  client.Labels("__name__", "fault_register", "n", fmt.Sprint(reg.number), "run", r.runLabel),
		Samples: []prompb.Sample{{Timestamp: reg.base + v, Value: float64(v)}},
	}})
}

func (r *Registers) acknowledge(id int, reg *register, v, call int64) {
	reg.recordWrite(id, v, call, r.now())
	r.gaps.Writes.Mark()
	r.updateCounts(func(c *RegisterCounts) { c.Writes++ })
}

func (r *Registers) write(ctx context.Context, c *client.Client, body []byte) (index string, err error) {
	ctx, cancel := context.WithTimeout(ctx, registerTimeout)
	defer cancel()
	resp, err := c.WriteBody(ctx, body)
	if err != nil {
		return "", err
	}
	if resp.Status/100 == 4 {
		r.findf("write rejected: %v", resp.Err())
	}
	return resp.Header.Get("X-Deucalion-Index"), resp.Err()
}

// readOwnWrite reads a value back, passing the log index of its write as the minimum index.
func (r *Registers) readOwnWrite(ctx context.Context, reg *register, v int64, index string, c *client.Client) {
	c = c.At(client.Bounded) // The default level would not need the index.
	c.Header.Set("X-Deucalion-Min-Index", index)
	got, _, err := r.read(ctx, registerTimeout, reg, c)
	if err != nil {
		r.updateCounts(func(c *RegisterCounts) { c.Unanswered++ })
		return
	}
	r.updateCounts(func(c *RegisterCounts) { c.MinIndex++ })
	if got < v {
		r.findf("register %d: read at the index of write %d returned %d", reg.number, v, got)
	}
}

func (r *Registers) linearizable(ctx context.Context, id int, rng *rand.Rand) {
	_ = r.readLinearizable(ctx, registerTimeout, id, r.inUse(), r.any(rng)) // Reads may fail.
}

// readLinearizable adds a read at the default consistency level to the history, or returns why it
// failed. A stale value is a finding, unless the load balancer's fallback has warned of it.
func (r *Registers) readLinearizable(ctx context.Context, timeout time.Duration, id int, reg *register, c *client.Client) error {
	acked := reg.ackedAt(r.now())
	call := r.now()
	got, warned, err := r.read(ctx, timeout, reg, c)
	if warned && c == r.balanced {
		err = errFallback
	}
	if err != nil {
		r.updateCounts(func(c *RegisterCounts) { c.Unanswered++ })
		return err
	}
	r.gaps.Linear.Mark()
	reg.recordRead(id, got, call, r.now())
	r.updateCounts(func(c *RegisterCounts) { c.Linearizable++ })
	if got < acked {
		r.findf("register %d: linearizable read returned %d after %d was acknowledged", reg.number, got, acked)
	}
	return nil
}

// local reads a node's local state. The value may be arbitrarily stale, but it must have been sent.
func (r *Registers) local(ctx context.Context, rng *rand.Rand) {
	reg := r.inUse()
	got, _, err := r.read(ctx, registerTimeout, reg, r.any(rng).At(client.Local))
	if err != nil {
		r.updateCounts(func(c *RegisterCounts) { c.Unanswered++ })
		return
	}
	r.updateCounts(func(c *RegisterCounts) { c.Local++ })
	if sent := reg.attempted(r); got > sent {
		r.findf("register %d: local read returned %d, but the largest value sent is %d", reg.number, got, sent)
	}
}

// bounded reads with bounded staleness. Most reads go through the load balancer, which ejects a
// lagging node. The others go directly to a node, which must itself reject the read if it is too
// stale.
func (r *Registers) bounded(ctx context.Context, _ int, rng *rand.Rand) {
	if rng.IntN(8) == 0 {
		r.local(ctx, rng)
		return
	}
	c := r.balanced
	if rng.IntN(2) == 0 {
		c = r.any(rng)
	}
	timeout := registerTimeout
	if c == r.balanced {
		timeout = balancedTimeout
	}
	r.readBounded(ctx, timeout, r.stalenessProbe(), c)
}

// readBounded reads with bounded staleness. A value that is too stale is a finding.
func (r *Registers) readBounded(ctx context.Context, timeout time.Duration, reg *register, c *client.Client) {
	acked := r.oldestAllowed(reg)
	got, _, err := r.read(ctx, timeout, reg, c.At(client.Bounded))
	if err != nil {
		r.updateCounts(func(n *RegisterCounts) {
			n.Unanswered++
			if c == r.balanced && ctx.Err() == nil {
				n.BalancerErrs++
				r.failed = err.Error()
			}
		})
		return
	}
	if c == r.balanced {
		r.gaps.Reads.Mark()
	}
	r.updateCounts(func(c *RegisterCounts) { c.Bounded++ })
	if sent := reg.attempted(r); got < acked || got > sent {
		r.findf("register %d: bounded read returned %d; %d was acknowledged %s earlier, and the largest value sent is %d",
			reg.number, got, acked, r.maxStaleness, sent)
	}
}

var (
	errUnexpectedResult = errors.New("unexpected query result")
	errFallback         = errors.New("the load balancer has fallen back to a local read")
)

// read returns the value of a register, or 0 if it has not been written yet, and whether the
// response has a warning.
func (r *Registers) read(ctx context.Context, timeout time.Duration, reg *register, c *client.Client) (value int64, warned bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resp, err := c.Get(ctx, "/api/v1/query", url.Values{
		"query": {fmt.Sprintf(`fault_register{n="%d",run="%s"}`, reg.number, r.runLabel)},
		"time":  {client.Seconds(reg.base + registerAhead.Milliseconds())},
	})
	if err != nil {
		return 0, false, err
	}
	var body struct {
		Warnings []string `json:"warnings"`
		Data     struct {
			Result []struct {
				Value client.Point `json:"value"`
			} `json:"result"`
		} `json:"data"`
	}
	if err := json.Unmarshal(resp.Body, &body); err != nil {
		return 0, false, err
	}
	switch len(body.Data.Result) {
	case 0:
	case 1:
		value, err = strconv.ParseInt(body.Data.Result[0].Value.Value, 10, 64)
	default:
		r.findf("register %d: query returned %d series", reg.number, len(body.Data.Result))
		err = errUnexpectedResult
	}
	return value, len(body.Warnings) > 0, err
}

func (c *RegisterCounts) add(d RegisterCounts) {
	c.Writes += d.Writes
	c.Unknown += d.Unknown
	c.Linearizable += d.Linearizable
	c.Bounded += d.Bounded
	c.Local += d.Local
	c.MinIndex += d.MinIndex
	c.Unanswered += d.Unanswered
	c.Judged += d.Judged
	c.BalancerErrs += d.BalancerErrs
}
