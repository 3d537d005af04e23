// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
)

// This file has the checks that follow each step of the walks.

const digestAlarm = "deucalion_cluster_digest_mismatch"

// errWrongResult means that a query has succeeded with a result that no state of the model has.
var errWrongResult = errors.New("wrong result")

// check compares every running node with the model. It waits only for the cutoffs to move.
func (r *walk) check() {
	r.Helper()
	r.model.age()
	if r.bucket != nil {
		r.localFrom = max(r.localFrom, r.model.newest-r.model.settings.local.Milliseconds())
	}
	r.checkDisks()
	r.checkCorruptNode()
	deadline := time.Now().Add(retentionInterval + retentionDelay)
	for _, p := range r.runningNodes() {
		r.checkIntact(p)
		got, err := r.checkNode(p)
		for errors.Is(err, errNotHiddenYet) && time.Now().Before(deadline) {
			time.Sleep(time.Second)
			got, err = r.checkNode(p)
		}
		require.NoError(r, err, p.m.id)
		if r.bucket == nil {
			r.model.learn(got)
		}
	}
	if r.Failed() {
		r.FailNow()
	}
}

// checkIntact fails if p has asked for a restart, has heard of a failed consistency check, or has
// repaired anything that the walk has not corrupted. A repair could hide lost samples.
func (r *walk) checkIntact(p *process) {
	r.Helper()
	require.NoError(r, p.m.fatalError(), "%s has exited", p.m.id)
	families, err := p.registry.Gather()
	require.NoError(r, err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			var label string
			if len(m.GetLabel()) > 0 {
				label = m.GetLabel()[0].GetValue()
			}
			if m.GetCounter().GetValue()+m.GetGauge().GetValue() == 0 {
				continue
			}
			var forbidden bool
			switch f.GetName() {
			case digestAlarm: // It is also set while a node cannot read its data.
				forbidden = r.corruption == nil
			case "deucalion_cluster_digests_total":
				forbidden = label == consistency.Mismatch || label == consistency.Failed && !r.explainsFailedChecks(p, m.GetCounter().GetValue())
			case "deucalion_cluster_heals_total":
				lostLog := label == raftlog.PartLog && p.incarnation == r.corruptLogs[p.m]
				isOld := label == "snapshot" && r.reportsEarlierRepair(p)
				forbidden = !lostLog && !isOld && !r.claimRepair(p)
			}
			if forbidden {
				r.Fatalf("%s reports a mismatch or a repair in %s %s", p.m.id, f.GetName(), label)
			}
		}
	}
}

func (r *walk) checkNode(p *process) (points, error) {
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	if err := p.catchUp(ctx); err != nil {
		return nil, err
	}
	got, err := readPoints(ctx, p.longTerm.Queryable)
	if err != nil {
		return nil, err
	}
	return got, r.model.check(got, math.MinInt64)
}

// readPoints returns all samples but the ballast. A warning counts as an error.
func readPoints(ctx context.Context, from promstorage.Queryable) (points, error) {
	q, err := from.Querier(0, math.MaxInt64)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	got := points{}
	set := q.Select(ctx, true, nil, labels.MustNewMatcher(labels.MatchNotEqual, "__name__", ballastName), everything)
	for set.Next() {
		ls := set.At().Labels()
		series := seriesOf(ls)
		if series < 0 {
			return nil, fmt.Errorf("%w: unknown series %s", errWrongResult, ls)
		}
		it := set.At().Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			p := point{series, it.AtT()}
			_, repeated := got[p]
			if repeated {
				return nil, fmt.Errorf("%w: %s was returned twice", errWrongResult, p)
			}
			got[p] = valueAt(it, kind)
		}
		if it.Err() != nil {
			return nil, it.Err()
		}
	}
	return got, errors.Join(set.Err(), errors.Join(set.Warnings().AsErrors()...))
}
