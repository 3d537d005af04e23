// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"time"
)

// This file has the steps of TestRandomWalk that change the settings, and that stop nodes.

// flags returns the flags for the current retention. b may be nil.
func (r *walk) flags(b *flakyBucket) storageFlags {
	return storageFlags{bucket: b, retention: r.model.settings.local, bucketRetention: r.model.settings.bucket}
}

// changeRetention changes the retention time or the policy, or undoes all changes.
func (r *walk) changeRetention() bool {
	next := r.model.settings
	short := pick(r.random, 8*time.Hour, 20*time.Hour, 3*day) + betweenSamples
	switch {
	case next != r.usual && r.random.IntN(3) > 0:
		next = r.usual
	case r.random.IntN(2) == 0:
		next.local = short
	default:
		rules := pick(r.random,
			`{match: '{k="1"}', retention: %dm}`,
			`{match: '{i="1"}', retention: 30d5m}, {match: 'm{k!="2"}', retention: %dm}`,
			`{match: '{i=~"[2-5]"}', retention: %dm}, {match: '{k="0"}', retention: 2d5m}`,
		)
		next.policy = parsePolicy(r.world, "rules: ["+fmt.Sprintf(rules, int(short.Minutes()))+"]")
	}
	r.rollOut(next)
	return true
}

// rollOut changes the settings node by node. Flags need a restart, and a policy only a reload.
func (r *walk) rollOut(s retentionSettings) {
	r.announce("change the retention to %s", s)
	r.model.changeRetention(s)
	r.storageFlags = r.flags(r.bucket)
	for _, i := range r.random.Perm(len(r.machines)) {
		m := r.machines[i]
		if m.running.Load().storageFlags != r.storageFlags {
			m.stop()
		}
		m.loadPolicy(s.policy)
		r.awaitHealthy()
	}
	time.Sleep(retentionDelay)
}

// pause switches the cluster off, for less or more than the undo window.
func (r *walk) pause() bool {
	d := pick(r.random, day, pastGracePeriod)
	r.announce("switch off for %s", d)
	r.restartAfter(d)
	r.writeFor(walkInterval)
	return true
}

func (r *walk) restartNodes() bool {
	m := pick(r.random, r.machines...)
	switch r.random.IntN(4) {
	case 0:
		r.announce("restart %s", m.id)
		m.stop()
	case 1:
		r.announce("kill %s", m.id)
		m.kill(false)
	case 2:
		r.announce("wipe %s", m.id)
		m.stop()
		r.giveEmptyDisk(m)
	default:
		r.announce("cut the power of all nodes")
		for _, m := range r.machines {
			m.kill(true)
		}
	}
	r.awaitHealthy()
	return true
}

// crashDuringCall kills a node while an admin call is under way. The call is repeated if it fails.
func (r *walk) crashDuringCall() bool {
	m := pick(r.random, r.machines...)
	r.announce("kill %s during the next call", m.id)
	r.victim = m
	killed := make(chan struct{})
	time.AfterFunc(upTo(r.random, 2*time.Millisecond), func() {
		defer close(killed)
		m.kill(false)
	})
	defer func() { <-killed }() // Even if the call fails, because the nodes are stopped next.
	pick(r.random, r.delete, r.cleanTombstones, r.importBlock)()
	<-killed
	r.victim = nil
	r.awaitHealthy()
	return true
}
