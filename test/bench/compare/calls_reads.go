// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/client"
)

// A call is repeated about as often as fits into roundsMillis on a node, within these bounds. Its
// cost is the median, because the CPU time of a server includes its background work.
const fewRounds, manyRounds, roundsMillis = 3, 60, 150

// read is one kind of read.
type read struct {
	name string
	// send makes call k, which no result cache can answer from the calls before it.
	send func(ctx context.Context, p *product, k int) ([]byte, error)
	// check returns an error if Deucalion's response differs from that of Prometheus. May be nil.
	check func(ours, stock []byte) error
}

// readGroup is a row of the summary.
type readGroup struct {
	name    string
	reads   []read
	prepare func(context.Context, []*client.Client) error // Writes more samples. May be nil.
}

// Reads prints the CPU time of every kind of read on one node and on its peers. It fails if a call
// fails on a node or on Prometheus, or if their query results differ.
func Reads(ctx context.Context, o CallOptions) error {
	if o.Series < 1000 || o.Range <= 0 || o.Range%time.Minute != 0 {
		return fmt.Errorf("%w: --series must be at least 1000, and --range a positive number of whole minutes", bench.ErrOptions)
	}
	data := newReadData(o.Series/100, o.Range)
	var groups []readGroup
	for _, g := range data.groups() {
		g.reads = slices.DeleteFunc(g.reads, func(r read) bool { return !o.Match.MatchString(r.name) })
		if len(g.reads) > 0 {
			groups = append(groups, g)
		}
	}
	if len(groups) == 0 {
		return fmt.Errorf("%w: --match selects no call", bench.ErrOptions)
	}
	setup := callSetup{nodes: 1, flags: []string{"--enable-feature=promql-experimental-functions"}}
	return o.withCallProducts(ctx, setup, func(products []*product) error {
		if err := load(ctx, products, data.write); err != nil {
			return err
		}
		var stored struct{ Blocks []struct{} }
		if err := products[deucalionIndex].clients[0].Data(ctx, "/api/v1/status/tsdb/blocks", nil, &stored); err != nil {
			return err
		}
		fmt.Fprintf(o.Out, "One node with %d series over %s, in memory and in %d blocks.\n", len(data.series), o.Range, len(stored.Blocks))
		if o.Profiles != "" {
			return o.profileReads(ctx, products, groups)
		}
		return o.measureReads(ctx, products, groups)
	})
}

// load calls write, unless it is nil, and waits for the background work that it causes.
func load(ctx context.Context, products []*product, write func(context.Context, []*client.Client) error) error {
	if write == nil {
		return nil
	}
	servers, clients := serversOf(products)
	if err := write(ctx, clients); err != nil {
		return err
	}
	return settle(ctx, servers)
}

func (o CallOptions) measureReads(ctx context.Context, products []*product, groups []readGroup) (failures error) {
	var costs []callCost
	defer func() { o.printCallTables("CPU ms per call", costs) }()
	for _, g := range groups {
		if err := load(ctx, products, g.prepare); err != nil {
			return errors.Join(failures, err)
		}
		for _, r := range g.reads {
			cost := newCallCost(g.name, r.name)
			err := r.measure(ctx, products, &cost)
			if ctx.Err() != nil {
				return errors.Join(failures, ctx.Err())
			}
			costs, failures = append(costs, cost), errors.Join(failures, err)
		}
	}
	return failures
}

// measure lets the products take turns, so that other load affects them alike. Their order rotates,
// because the first call of a round costs more.
func (r read) measure(ctx context.Context, products []*product, cost *callCost) error {
	var ms [len(cost.cpu)][]float64
	for k, rounds := 0, fewRounds; k < rounds; k++ {
		var bodies [len(cost.cpu)][]byte
		for turn := range products {
			p := products[(turn+k)%len(products)]
			if len(ms[p.index]) < k { // It lacks the call.
				continue
			}
			used, err := p.cpuDuring(func() (err error) {
				bodies[p.index], err = r.send(ctx, p, k)
				return err
			})
			if err == nil {
				ms[p.index] = append(ms[p.index], used.Seconds()*1000)
			} else if err := p.failure(r.name, err); err != nil {
				return err
			}
		}
		rounds = max(rounds, int(min(roundsMillis/ms[deucalionIndex][k], manyRounds)))
		if hasSeries(bodies[stockIndex]) && !hasSeries(bodies[victoriaIndex]) {
			ms[victoriaIndex] = nil // It must not save time by finding no data.
		}
		if r.check != nil {
			if err := r.check(bodies[deucalionIndex], bodies[stockIndex]); err != nil {
				return fmt.Errorf("%s: %w", r.name, err)
			}
		}
	}
	for i := range ms {
		if len(ms[i]) == len(ms[deucalionIndex]) {
			cost.cpu[i] = median(ms[i])
		}
	}
	return nil
}

// profileReads saves one profile, during which it repeats all calls.
func (o CallOptions) profileReads(ctx context.Context, products []*product, groups []readGroup) error {
	const distinctCalls = 600
	var reads []read
	for _, g := range groups {
		if err := load(ctx, products, g.prepare); err != nil {
			return err
		}
		reads = append(reads, g.reads...)
	}
	return o.profile(ctx, products[deucalionIndex], "reads", func() error {
		for n, start := 0, time.Now(); time.Since(start) < o.ProfileTime; n++ {
			r := reads[n%len(reads)]
			if _, err := r.send(ctx, products[deucalionIndex], n/len(reads)%distinctCalls); err != nil {
				return fmt.Errorf("%s: %w", r.name, err)
			}
		}
		return nil
	})
}
