// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package hamodel

import (
	"slices"

	"github.com/deucaliondb/deucalion/storage"
)

// This file lists the known limits of deduplication: the situations in which results are not
// compared.

// excluded reports whether the result for an instance at time t is subject to a limit. window is the
// result of oracle.window.
func (s *oracle) excluded(c check, instance string, window span, t int64, live bool) bool {
	inputs := span{window.from - c.width, window.to}
	switch {
	case s.faultDuringOutage(inputs):
		return true
	case c.metrics == "session_info" && s.lostWhileNew(inputs):
		return true
	case s.recoversUnseen(instance, inputs), (c.family != "" || c.rule) && s.startsLate(c, instance, inputs):
		return true
	case c.family != "" && s.bornIncomplete(instance, inputs):
		return true
	case c.family != "" && live:
		return s.partners.alone(familyID{c.family, instance}, window.from) || s.catchingUp(span{t, t}) || s.born(instance, window) || s.rulesOnOldData(c, instance, inputs)
	}
	return s.rulesOnOldData(c, instance, inputs) || s.rulesOnPartialData(c, instance, inputs)
}

func (s *scenario) anyFault(matches func(fault) bool) bool {
	return slices.ContainsFunc(s.faults, matches)
}

// backlog returns the time from the start of an outage or hang until the slowest shard has caught up.
func (s *scenario) backlog(f fault) span {
	return span{f.from - 40*second, f.to + (f.to-f.from)/2 + minute}
}

// catchingUp reports whether the queues have a backlog from an outage in w. A shard can then be
// further ahead than the cluster can hold samples, so it stores parts of scrapes and adds the rest
// later.
func (s *scenario) catchingUp(w span) bool {
	return s.anyFault(func(f fault) bool { return f.kind == outage && s.backlog(f).overlaps(w) })
}

// faultDuringOutage reports whether a replica failed while its samples in w were part of a backlog.
// If that replica is the first to catch up, it cannot be told from one whose partners have died, so
// its gaps and its up == 0 are stored.
func (s *scenario) faultDuringOutage(w span) bool {
	return s.anyFault(func(o fault) bool {
		return o.kind == outage && s.backlog(o).overlaps(w) &&
			s.anyFault(func(f fault) bool { return f.kind != outage && f.overlaps(s.backlog(o)) })
	})
}

// partners tracks which replicas deliver each family. A replica without a partner is not held back,
// so a live query sees the shards of a scrape arrive one by one, as it would in Prometheus.
type partners map[familyID]*deliveries

type familyID struct{ name, instance string }

type deliveries struct {
	newest  map[string]int64 // The newest timestamp by the name of the replica.
	aloneAt int64            // The latest time at which a replica without a partner delivered.
}

func (p partners) record(s *scenario, q request) {
	for _, x := range q.points {
		if p[x.family] == nil {
			p[x.family] = &deliveries{newest: map[string]int64{}}
		}
		d, interval, alone := p[x.family], s.interval, true
		if x.family.name == "ALERTS" {
			interval = s.ruleInterval
		}
		d.newest[q.name] = max(d.newest[q.name], x.T)
		for name, t := range d.newest {
			alone = alone && (name == q.name || t+interval*3/2+queueDelay <= d.newest[q.name])
		}
		if alone {
			d.aloneAt = q.at
		}
	}
}

// alone reports whether a replica without a partner has delivered part of a family since from.
func (p partners) alone(id familyID, from int64) bool { return p[id] == nil || p[id].aloneAt >= from }

// births returns the times at which the series of a target start or resume.
func (s *scenario) births(instance string) []int64 {
	for _, g := range s.targets {
		if g.name == instance && g.down.to > g.down.from {
			return []int64{g.life.from, g.down.to}
		} else if g.name == instance {
			return []int64{g.life.from}
		}
	}
	return nil
}

// born reports whether the families of a target start in w. Nothing says how many series the first
// scrape of a family has, so they are stored as they arrive.
func (s *scenario) born(instance string, w span) bool {
	return slices.ContainsFunc(s.births(instance), w.contains)
}

// bornIncomplete reports whether a replica delivered only part of the first scrape of a family,
// because a shard was blocked or it crashed. The missing series look like series that only a standby has,
// which are taken from that standby after a grace period.
func (s *scenario) bornIncomplete(instance string, w span) bool {
	return slices.ContainsFunc(s.births(instance), func(t int64) bool {
		first := span{t, t + s.interval + s.slow + 40*second}
		return s.anyFault(func(f fault) bool {
			known := t
			if f.kind == outage { // The first scrape only arrives afterwards, with a backlog behind it.
				known = max(t, f.to)
			}
			return w.overlaps(span{t, known + 3*s.interval + 3*minute}) &&
				((f.kind == hang || f.kind == outage) && f.overlaps(first) || f.stops() && first.contains(f.from))
		})
	})
}

// lostWhileNew reports whether a replica lost a target in w before the healthy one had delivered a
// new series of that target. No partner is known for the series yet, so its stale marker is stored.
func (s *scenario) lostWhileNew(w span) bool {
	return s.anyFault(func(f fault) bool {
		lag := s.queues[s.healthyAt(f.from)].usualLag() + s.interval + s.slow
		return f.kind == unreachable && w.overlaps(span{f.from, f.from + lag}) &&
			s.targets[f.object].session(f.from-lag) != s.targets[f.object].session(f.from+s.interval)
	})
}

// startsLate reports whether a family starts in w, or an alert changes its state, just before a
// replica returns or while the queues have a backlog. If another replica then overtakes the first
// scrapes of the healthy one, they cannot be stored without an out-of-order window.
func (s *scenario) startsLate(c check, instance string, w span) bool {
	return s.window == 0 && s.anyFault(func(f fault) bool {
		lag := s.queues[s.healthyAt(f.from)].usualLag() + s.interval + s.slow
		overtaken := span{f.to - lag, f.to + s.interval}
		if f.kind == outage {
			overtaken = s.backlog(f)
		} else if !f.stops() || f.to >= never {
			return false
		}
		return overtaken.overlaps(w) && (s.born(instance, overtaken) || c.metrics == "ALERTS" && s.alertChanges(instance, overtaken))
	})
}

// alertChanges reports whether the alert of a target becomes pending or firing in w.
func (s *scenario) alertChanges(instance string, w span) bool {
	return slices.ContainsFunc(s.targets, func(g *target) bool {
		return g.name == instance && g.overloaded(w.to) && g.resolves(span{w.from - s.alertFor() - s.unit, w.to})
	})
}

// endDelay returns how much longer than usual a live query may show a series that has ended. If a
// replica has stopped, the lag of the healthy one delays the moment at which its markers count.
func (s *scenario) endDelay(t int64) int64 {
	failoverTimeout := max(s.interval, s.ruleInterval)*3/2 + queueDelay
	if s.anyFault(func(f fault) bool { return (f.stops() || f.kind == hang) && f.overlaps(span{t - 3*failoverTimeout, t}) }) {
		return min(failoverTimeout, s.queues[s.healthyAt(t)].usualLag())
	}
	return 0
}

// recoversUnseen reports whether a target recovers in w while a replica cannot reach it. All replicas
// agreed that it was down, so that replica's up == 0 is stored until the healthy one contradicts it.
func (s *scenario) recoversUnseen(instance string, w span) bool {
	return s.anyFault(func(f fault) bool {
		if f.kind != unreachable {
			return false
		}
		g := s.targets[f.object]
		lag := s.queues[s.healthyAt(f.from)].usualLag()
		return g.name == instance && f.contains(g.down.to) && w.overlaps(span{g.down.to, g.down.to + lag})
	})
}

// firingDelay returns how late an alert may start to fire around time t. A replica that has
// restarted keeps it pending for longer, and only yields once the firing series of another arrives.
func (s *scenario) firingDelay(t int64) int64 {
	if s.anyFault(func(f fault) bool { return f.stops() && span{f.to, f.to + s.alertFor() + 3*s.unit}.contains(t) }) {
		return s.queues[s.healthyAt(t)].usualLag()
	}
	return 0
}

// rulesOnOldData reports whether a replica has restarted and evaluates rules on its scrapes from
// before the restart, although the alert or the target has ended meanwhile. No other replica sends
// the resulting series, so nothing contradicts them.
func (s *scenario) rulesOnOldData(c check, instance string, w span) bool {
	return c.rule && s.anyFault(func(f fault) bool {
		blind := span{f.from - s.interval - s.slow, f.to + s.interval + s.slow}
		return f.stops() && f.kind != wipe && w.overlaps(span{max(f.from, f.to-minute), blind.to}) && slices.ContainsFunc(s.targets, func(g *target) bool {
			return g.name == instance && (g.down.overlaps(blind) || c.metrics == "ALERTS" && g.resolves(blind))
		})
	})
}

// rulesOnPartialData reports whether the range of a recording rule lacks scrapes on one replica,
// because it was down or could not reach the target. Its results then drift away gradually, and
// nothing in the recorded series says which replica is right.
func (s *scenario) rulesOnPartialData(c check, instance string, w span) bool {
	return c.recordedWidth > 0 && s.anyFault(func(f fault) bool {
		missed := f.kind == crash || f.kind == rename || f.kind == unreachable && s.targets[f.object].name == instance
		return missed && f.to < never && w.overlaps(span{f.from, f.to + c.recordedWidth})
	})
}

// mayBeOutOfOrder reports whether a sample may be stored after a newer one of its series: to fill a
// gap, or to complete a scrape that a backlog has split up.
func (s *scenario) mayBeOutOfOrder(t int64, stored []storage.Sample) bool {
	return s.window > 0 || s.precedesStart(t, stored) || s.anyFault(func(f fault) bool { return s.backlog(f).contains(t) })
}

// precedesStart reports whether a sample at t is close to the start of the stored series, where a
// replica with less lag may have overtaken it.
func (s *scenario) precedesStart(t int64, stored []storage.Sample) bool {
	i, _ := find(stored, storage.Sample{T: t})
	for i > 0 && !stored[i-1].IsStale() {
		i--
	}
	return slices.ContainsFunc(s.queues, func(q queueConfig) bool { return t <= stored[i].T+q.usualLag()+s.interval })
}

// mayBeRejected reports whether a sample may be rejected as out of order. Without a window, that is
// the fate of a late sample that precedes the start of the stored series, or lies in a gap.
func (s *scenario) mayBeRejected(instance string, t int64, stored []storage.Sample) bool {
	i, _ := find(stored, storage.Sample{T: t})
	return s.faultDuringOutage(span{t, t}) || s.window == 0 && (i == 0 || stored[i-1].IsStale() || s.catchingUp(span{t, t}) ||
		s.bornIncomplete(instance, span{t, t}))
}
