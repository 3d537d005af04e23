// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/disk/blockspace"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/cluster/tally"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
)

const watchInterval = time.Second

// votes has one element per voter. An absent voter supports no change in either direction.
type votes []settings.RetentionVote

// settings returns the tally of the voters' settings. The other methods count their measurements.
func (v votes) settings() settings.RetentionTally {
	var values []protocol.Settings
	for _, vote := range v {
		if !vote.Known {
			continue
		}
		r := vote.Retention
		values = append(values, protocol.Settings{
			RetentionTime: r.Time, RetentionSize: r.Size, RetentionPolicy: r.Policy, UndoWindow: r.UndoWindow,
			Bucket: vote.Bucket, BucketRetention: vote.BucketRetention,
		})
	}
	return settings.TallyRetention(len(v), values)
}

func (v votes) tally() tally.Tally[settings.RetentionVote] {
	return tally.Tally[settings.RetentionVote]{Voters: len(v), Votes: v}
}

// watchVotes runs the retention task as soon as the votes change, so that the cutoff does not wait
// for the next interval after startup, a restart with different flags or an import, or
// while the disks fill up.
func watchVotes(term context.Context, n *cluster.Node, f *fsm.FSM) {
	last := ""
	for term.Err() == nil {
		timeutil.Sleep(term, timeutil.Until(watchInterval))
		now := fmt.Sprint(f.Settings().Bucket, len(f.RetentionState().Previous()))
		if len(f.RetentionState().Hiding()) > 0 { // The cutoffs follow the newest sample, which an import can move.
			now += fmt.Sprint(" ", f.MaxTime()/time.Hour.Milliseconds())
		}
		cached := votes(n.Settings.CachedRetentionVotes())
		now += fmt.Sprintln("", cached.sizeCutoff())
		for _, r := range cached.requesters() {
			now += fmt.Sprintln(r.Cutoff, r.Purged)
		}
		for _, v := range cached {
			now += fmt.Sprintln(v.Known, v.Retention.Time, v.Retention.Size > 0, v.Retention.Policy, v.Retention.UndoWindow,
				v.Bucket, v.BucketRetention, v.Report.Disk, v.Report.Reclaiming, protocol.PurgedAttr.Get(v.Report).Or(protocol.Purged{}).Index)
		}
		if now != last {
			last = now
			n.Leadership.RunLeaderTask(term, taskName)
		}
	}
}

// atLeast returns the highest value that a majority of the voters reaches or exceeds.
func (v votes) atLeast(value func(settings.RetentionVote) int64) int64 {
	vote, ok := v.tally().Quantile(func(a, b settings.RetentionVote) int { return cmp.Compare(value(b), value(a)) })
	if !ok {
		return math.MinInt64
	}
	return value(vote)
}

// sizeCutoff returns the highest cutoff that a majority needs to get within its size limit, or
// storage.NoTime. The same samples take more space on a node that cannot compact its blocks, and
// that is no reason to drop them everywhere.
func (v votes) sizeCutoff() int64 {
	return v.atLeast(func(vote settings.RetentionVote) int64 {
		// A voter without a usable value does not support any cutoff.
		return protocol.SizeCutoffAttr.Get(vote.Report).Or(storage.NoTime)
	})
}

// spaceCutoff returns the highest cutoff up to limit that a majority needs for its disks, or
// storage.NoTime. A low voter makes no request if even all of its blocks would free too little, but
// also just before and after one. So it only supports the whole limit if it staysLow.
func (v votes) spaceCutoff(limit int64, staysLow bool) int64 {
	return v.atLeast(func(vote settings.RetentionVote) int64 {
		request := protocol.SpaceRequestAttr.Get(vote.Report)
		switch {
		case request.State == attribute.Present:
			return blockspace.Ends(request.Value.BlockEnds).Toward(request.Value.Cutoff, limit)
		case staysLow && vote.Report.Disk != "" && !vote.Report.Reclaiming:
			return limit
		}
		return storage.NoTime
	})
}

// requester is a voter that asks for space.
type requester struct {
	protocol.SpaceRequest
	low      bool // The voter is below the --storage.min-free of a majority.
	critical bool // The voter may have stopped replicating.
	applied  uint64
}

func (v votes) requesters() (all []requester) {
	for _, vote := range v {
		request := protocol.SpaceRequestAttr.Get(vote.Report)
		if request.State == attribute.Present {
			all = append(all, requester{
				SpaceRequest: request.Value, low: vote.Report.Disk != "" && !request.Value.AboveMinFree,
				critical: vote.Report.Disk == disk.Critical.String(), applied: vote.Report.AppliedIndex,
			})
		}
	}
	return all
}

// disksLow reports whether a majority has less free space than --storage.min-free. The cluster
// then rejects writes. Nodes that are about to free enough space by themselves do not count.
func (v votes) disksLow() bool {
	return v.tally().Holds(func(vote settings.RetentionVote) bool { return vote.Report.Disk != "" && !vote.Report.Reclaiming })
}

// noBucket reports whether a majority confirms that it has no bucket. A voter that abstains does not
// report that, but a leader creates the bucket catalog as soon as it has one.
func (v votes) noBucket(hasCatalog bool) bool {
	return v.tally().Holds(func(vote settings.RetentionVote) bool {
		if vote.Known {
			return !vote.Bucket
		}
		return vote.Responded && !hasCatalog
	})
}
