// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	joinAlone       = time.Second      // between attempts while no other node is known
	joinEvery       = 10 * time.Second // otherwise
	displacedTime   = 15 * time.Second
	metaEvery       = 200 * time.Millisecond
	resolveTimeout  = 3 * time.Second
	defaultPort     = 9190 // of a peer that names none
	maxJoinPerRound = 64   // a name that resolves to a whole network must not keep us busy
)

// join joins the peers, and the members that were seen and are gone, until gossip ends. memberlist forgets a member half a
// minute after it has lost it and never looks for it again (hashicorp/memberlist#222), so that two halves of a healed network
// would stay apart.
func (g *Gossip) join() {
	for wait := time.Duration(0); g.pause(wait); {
		for _, addr := range g.missing() {
			_, err := g.list.Join([]string{addr})
			g.noteJoin(addr, err)
		}
		wait = joinEvery
		if len(g.Members()) < 2 || g.isDisplaced() {
			wait = joinAlone
		}
	}
}

// noteJoin tells of a peer that cannot be reached.
func (g *Gossip) noteJoin(peer string, err error) {
	if err == nil {
		g.c.Obstacle("peer "+peer, "")
		return
	}
	g.metrics.joinFailures.Inc()
	why := err.Error()
	if _, cause, ok := strings.Cut(why, "failed to join "+peer+": "); ok {
		why = strings.TrimSpace(cause)
	}
	g.c.Obstacle("peer "+peer, fmt.Sprintf("peer %s cannot be reached: %s", peer, why))
	if g.limit.Allow("join " + peer) {
		g.c.Logger.Warn("Cannot reach a peer, trying again", "peer", peer, "err", why)
	}
}

// isDisplaced: the others still know this node under the address it had before. They let it in when they have noticed that
// nobody is there any more, and then soonest by being joined again.
func (g *Gossip) isDisplaced() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.displaced) < displacedTime
}

// keepMeta tells the others when what they should know of this node has changed, and notes where they are.
func (g *Gossip) keepMeta() {
	var written map[string]string
	for g.pause(metaEvery) {
		written = g.keepSeen(written)
		g.dropAdopted()
		b := g.c.Meta().encode(memberlist.MetaMaxSize)
		g.mu.Lock()
		same := g.sent == string(b)
		g.mu.Unlock()
		if same {
			continue
		}
		if err := g.list.UpdateNode(joinAlone); err != nil {
			g.c.Logger.Debug("Gossip update not confirmed", "err", err)
		}
	}
}

// missing returns the addresses to join: all that the peers' names resolve to now, and where members of the Raft
// configuration were seen, without those that are alive (unless this node has moved).
func (g *Gossip) missing() []string {
	names, displaced := slices.Concat(g.c.Peers, g.found()), g.isDisplaced()
	for _, id := range g.c.Members() {
		if _, alive := g.Member(id); !alive {
			if a := g.Address(id); a != "" {
				names = append(names, a)
			}
		}
	}
	want := make(map[string]bool)
	for _, name := range names {
		for _, a := range g.resolve(name) {
			want[a] = true
		}
	}
	for _, m := range g.Members() {
		if displaced {
			want[m.dialled] = true
		} else {
			delete(want, m.dialled)
		}
	}
	delete(want, g.own)
	return slices.Sorted(maps.Keys(want))[:min(len(want), maxJoinPerRound)]
}

// found returns the peers that Config.Find knows now.
func (g *Gossip) found() []string {
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	found, err := g.c.Find(ctx)
	if err != nil {
		g.metrics.joinFailures.Inc()
		g.c.Obstacle("find", "the other nodes cannot be found: "+err.Error())
		return nil
	}
	g.c.Obstacle("find", "")
	return found
}

// resolve returns every address of a peer, e.g. of all pods behind a headless service.
func (g *Gossip) resolve(peer string) []string {
	host, port, err := splitAddress(peer, defaultPort)
	if err == nil && net.ParseIP(host) != nil {
		return []string{net.JoinHostPort(host, strconv.Itoa(port))}
	}
	var ips []string
	if err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
		defer cancel()
		ips, err = net.DefaultResolver.LookupHost(ctx, host)
	}
	g.noteJoin(peer, err)
	for i := range ips {
		ips[i] = net.JoinHostPort(ips[i], strconv.Itoa(port))
	}
	return ips
}

// SeenFile is how the file of ReadSeen is called.
const SeenFile = "seen.json"

// ReadSeen returns where the members of the Raft configuration were last seen, by id. A node that starts under a new address
// without a peer flag (the first one of a cluster often has none) finds the others by it; they cannot find it. The map is never
// nil: the file only adds places to look.
func ReadSeen(file string) (map[string]string, error) {
	seen := make(map[string]string)
	b, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return seen, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &seen)
	}
	if err != nil || seen == nil {
		seen = make(map[string]string)
	}
	return seen, err
}

// keepSeen writes the file when it has changed, and returns what it holds.
func (g *Gossip) keepSeen(written map[string]string) map[string]string {
	members := make(map[string]string)
	for _, id := range g.c.Members() {
		if a := g.Address(id); a != "" && id != g.c.ID {
			members[id] = a
		}
	}
	if len(members) == 0 || maps.Equal(members, written) {
		return written
	}
	b, err := json.Marshal(members)
	if err == nil {
		err = durable.ReplaceFile(g.c.SeenFile, b)
	}
	if err != nil {
		if g.limit.Allow("seen") {
			g.c.Logger.Warn("Cannot note where the other nodes are", "err", err)
		}
		return written
	}
	return members
}
