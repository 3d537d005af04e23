// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Options configures a run.
type Options struct {
	System *System
	Seed   uint64
	Time   time.Duration // how long new random faults start, after the opening partitions
	Pace   time.Duration // time between two requests of a client
	Floor  float64       // fraction of the offered samples that must be acknowledged over the whole run
	// Logf logs the progress of the run.
	Logf func(format string, args ...any)
	// Kinds are the random faults to choose from. Without any, the run ends after the opening.
	Kinds []Fault
}

// The ledger's load. Its rate is fixed, so that the minimum throughput can be given as a fraction
// of it.
const (
	ledgerWriters = 4
	ledgerSeries  = 10
	ledgerSamples = 2
	ledgerLate    = 2 * time.Minute // maximum age of the samples of the out-of-order writer
)

// epochFaults is the number of faults between two audits.
const epochFaults = 20

// auditTimeout bounds the audit at the end of an epoch.
const auditTimeout = 5 * time.Minute

// run is the state of a run in progress.
type run struct {
	Options

	nemesis *Nemesis
	opened  time.Time // when the opening partitions ended
	gaps    Gaps
	report  *Report
	ledgers []*ledger.Ledger
}

// Run starts any stopped nodes of a system, runs the workload, and injects faults until the time is
// up or a check fails. An error means that the run itself failed. Problems with the system under
// test are in the report.
func Run(ctx context.Context, o Options) (*Report, error) {
	r := &run{Options: o, report: newReport(o)}
	starter := Nemesis{System: o.System}
	err := starter.Heal(ctx)
	if err == nil {
		err = o.System.awaitBalancer(ctx)
	}
	if err != nil {
		return nil, err
	}
	if o.System.timeouts, err = readTimeouts(ctx, o.System.Nodes[0]); err != nil {
		return nil, err
	}
	if r.nemesis, err = NewNemesis(o.System, o.Kinds, o.Seed); err != nil {
		return nil, err
	}
	for !r.done() {
		if err := r.epoch(ctx); err != nil {
			return nil, err
		}
	}
	return r.finish(ctx)
}

func (r *run) done() bool {
	opening := len(r.nemesis.opening) > 0
	random := len(r.Kinds) > 0 && time.Since(r.opened) < r.Time
	return !r.report.Passed() || !opening && !random
}

// epoch injects a series of faults under load, then stops the load and checks the stored data.
func (r *run) epoch(ctx context.Context) error {
	name := fmt.Sprintf("%d-%d", r.Seed, len(r.ledgers)+1)
	epochLedger := ledger.New(name)
	r.ledgers = append(r.ledgers, epochLedger)
	begin := time.Now()
	writers, release := r.write(epochLedger)
	defer release()
	registers := StartRegisters(r.System, name, r.Seed+uint64(len(r.ledgers)), r.Pace, &r.gaps)
	r.nemesis.registers = registers
	for _, g := range r.gaps.all() {
		g.Resume()
	}
	for range epochFaults {
		if r.done() || registers.violated() || ctx.Err() != nil {
			break
		}
		opening := len(r.nemesis.opening) > 0
		r.round(ctx, epochLedger, registers)
		if opening {
			r.opened = time.Now()
		}
	}
	for _, w := range writers {
		w.Finish()
	}
	registers.Stop()
	for _, g := range r.gaps.all() {
		g.Halt()
	}
	sent, acked := epochLedger.Samples()
	r.report.Sent += sent
	r.report.Acked += acked
	r.report.Seconds += time.Since(begin).Seconds()
	r.report.Offered += int(time.Since(begin)/r.Pace) * ledgerWriters * ledgerSeries * ledgerSamples
	r.report.addFindings(registers.Check()...)
	r.report.Registers.add(registers.Counts())
	r.report.addFindings(epochLedger.Faults()...)
	r.audit(ctx, len(r.ledgers))
	r.digest(ctx)
	r.Logf("epoch %d: %d faults, %s, registers %+v", len(r.ledgers), len(r.report.Rounds), epochLedger.Summary(), registers.Counts())
	return ctx.Err()
}

// write starts the writers of a ledger. One of them writes out of order.
//
// Two writers also send directly to the nodes, so they spend most of a partition waiting for the
// node that is cut off. The others use only the load balancer, as real senders do, so that the
// throughput reflects the availability of the cluster.
func (r *run) write(epochLedger *ledger.Ledger) (writers []*ledger.Writers, release func()) {
	var targets []*client.Client
	for _, n := range r.System.Nodes {
		targets = append(targets, n.Client(), client.New(r.System.Balancer))
	}
	load := ledger.Load{
		Targets: targets, Balancer: r.System.Balancer, Writers: 1, Series: ledgerSeries, Samples: ledgerSamples,
		Interval: r.Pace, Acked: r.gaps.Writes.Mark, Seed: r.Seed,
	}
	late := load
	late.Late, late.Seed = ledgerLate, r.Seed+1
	balancer := client.New(r.System.Balancer)
	balanced := load
	balanced.Writers, balanced.Targets = ledgerWriters-2, []*client.Client{balancer}
	for _, l := range []ledger.Load{load, late, balanced} {
		writers = append(writers, epochLedger.StartWriters(l))
	}
	return writers, func() {
		balancer.Close()
		for _, c := range targets {
			c.Close()
		}
	}
}

// round injects one fault, heals the system, and waits until writes resume.
func (r *run) round(ctx context.Context, epochLedger *ledger.Ledger, registers *Registers) {
	if err := r.System.awaitBalancer(ctx); err != nil {
		r.report.addFindings(err.Error())
		return
	}
	f := r.nemesis.Next()
	for _, g := range r.gaps.all() {
		g.Take()
	}
	sent, acked := epochLedger.Samples()
	failed, _ := registers.Failed()
	round := Round{Fault: f.Name, Begin: time.Now()}
	r.nemesis.effects = Effects{}
	detail, err := f.Do(ctx, r.nemesis)
	round.Detail, round.Effects = detail, r.nemesis.effects
	healed := time.Now()
	if err != nil {
		r.report.addFindings(fmt.Sprintf("%s (%s): %v", f.Name, detail, err))
	}
	if err := r.nemesis.Heal(ctx); err != nil {
		r.report.addFindings(fmt.Sprintf("after %s (%s): %v", f.Name, detail, err))
	}
	if err := r.progress(ctx, epochLedger); err != nil {
		r.report.addFindings(fmt.Sprintf("after %s (%s): no write is acknowledged: %v", f.Name, detail, err))
	}
	round.End = time.Now()
	round.Recovery = time.Since(healed)
	round.Writes, round.Reads, round.Linear = r.gaps.Writes.Take(), r.gaps.Reads.Take(), r.gaps.Linear.Take()
	sentNow, ackedNow := epochLedger.Samples()
	round.Sent, round.Acked = sentNow-sent, ackedNow-acked
	if n, why := registers.Failed(); n > failed {
		round.Failed, round.Why = n-failed, why
	}
	r.report.Rounds = append(r.report.Rounds, round)
	r.Logf("%4d %s (%s): %s", len(r.report.Rounds), f.Name, detail, round)
}

var errNoProgress = errors.New("too few writes")

func (r *run) progress(ctx context.Context, epochLedger *ledger.Ledger) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	want := epochLedger.Acks() + 10
	return local.Poll(ctx, func(context.Context) error {
		if epochLedger.Acks() < want {
			return errNoProgress
		}
		return nil
	})
}

// audit compares the data of each node with the ledger of an epoch.
func (r *run) audit(ctx context.Context, epoch int) {
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	epochLedger := r.ledgers[epoch-1]
	for _, n := range r.System.Nodes {
		data, err := read(ctx, n, fmt.Sprintf("%d-%d", r.Seed, epoch))
		if err != nil {
			r.report.addFindings(fmt.Sprintf("%s: data of epoch %d: %v", n.Name, epoch, err))
			continue
		}
		found := epochLedger.Audit(data)
		r.report.blame(n, found)
	}
}

// read returns a node's data for an epoch.
func read(ctx context.Context, n *Node, name string) (client.Data, error) {
	cl := n.Client().At(client.Linearizable)
	defer cl.Close()
	return cl.Read(ctx, 0, 1<<50,
		&prompb.LabelMatcher{Type: prompb.LabelMatcher_RE, Name: "__name__", Value: "ledger_.*"},
		&prompb.LabelMatcher{Type: prompb.LabelMatcher_EQ, Name: "run", Value: name})
}

// digest runs the cluster's consistency check, which compares the data of all nodes at one log
// index.
func (r *run) digest(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	cl := r.System.Nodes[0].Client()
	defer cl.Close()
	d, err := cl.Digest(ctx)
	switch {
	case err != nil:
		r.report.addFindings(fmt.Sprintf("digest: %v", err))
	case d.Result != "equal":
		r.report.addFindings(fmt.Sprintf("digest: %s: %+v", d.Result, d.Differing))
	default:
		r.report.Digests++
	}
}

// finish audits the earlier epochs again, to check that later faults did not lose their data.
func (r *run) finish(ctx context.Context) (*Report, error) {
	if r.report.Passed() {
		for i := range r.ledgers[:len(r.ledgers)-1] {
			r.audit(ctx, i+1)
		}
	}
	r.report.summarize(r.Floor)
	return r.report, ctx.Err()
}
