// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/stretchr/testify/require"
)

// The remote_write sections of the tests below. The last part of the URL names the store.
const (
	storeA      = "{url: 'http://" + remoteStoreIP + ":9201/a'}"
	storeB      = "{url: 'http://" + remoteStoreIP + ":9201/b'}"
	storeADrops = "{url: 'http://" + remoteStoreIP + ":9201/a', write_relabel_configs: [{action: drop}]}"
)

// handoverTime is enough for a leader to hand over, and for its successor to send the backlog.
const handoverTime = 45 * time.Second

// sendRun is a cluster that gets one numbered sample per second and sends it to fake stores.
type sendRun struct {
	*grayRun
	leader, second, third *machine // The first leader and its followers.
	sections              map[*machine]string

	storeMu  sync.Mutex // Protects the fields below.
	acked    []int64
	received map[string]map[int64]bool // By store.
	// status returns the error with which a store responds, or 0.
	status func(store string, from *machine, empty bool) int
}

func runSending(t *testing.T, sections string, play func(r *sendRun)) {
	t.Helper()
	inWorld(t, 1, 1, func(w *world) {
		r := &sendRun{grayRun: &grayRun{world: w}, sections: map[*machine]string{}, received: map[string]map[int64]bool{"a": {}, "b": {}}}
		r.respond(func(string, *machine, bool) int { return 0 })
		l, err := w.net.Host(string(remoteStore), remoteStoreIP).Listen(remoteStoreIP + ":9201")
		require.NoError(w, err)
		server := &http.Server{Handler: r}
		var wait sync.WaitGroup
		defer wait.Wait()
		wait.Go(func() { _ = server.Serve(l) }) // Serve returns ErrServerClosed.
		defer server.Close()

		w.config = "global: {external_labels: {cluster: sim}}"
		w.editConfig = func(m *machine, c *config.Config) {
			own, ok := r.sections[m]
			if !ok {
				own = sections
			}
			parsed, err := config.Load("remote_write: ["+own+"]", slog.New(slog.DiscardHandler))
			require.NoError(w, err)
			c.RemoteWriteConfigs = parsed.RemoteWriteConfigs
		}
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		time.Sleep(10 * time.Second)
		s := &injection{w: w, rng: w.rng(11, 0)}
		s.findLeader()
		r.leader, r.second, r.third = s.leader, s.followers[0], s.followers[1]

		ctx, cancel := context.WithCancel(w.Context())
		var load sync.WaitGroup
		defer load.Wait()
		defer cancel()
		load.Go(func() { r.recordElections(ctx) })
		load.Go(func() { r.write(ctx) })
		time.Sleep(5 * time.Second)
		play(r)
	})
}

func (r *sendRun) write(ctx context.Context) {
	series := &register{base: time.Now().UnixMilli()}
	for v := int64(1); ctx.Err() == nil; v++ {
		err := r.machines[int(v)%len(r.machines)].use(func(p *process) error {
			ctx, cancel := context.WithTimeout(ctx, clientTimeout)
			defer cancel()
			return p.append(ctx, series, v)
		})
		if err == nil {
			r.storeMu.Lock()
			r.acked = append(r.acked, v)
			r.storeMu.Unlock()
		}
		pause(ctx, time.Second)
	}
}

// ServeHTTP implements Remote-Write 1.0.
func (r *sendRun) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	write, err := remote.DecodeWriteRequest(req.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ip, _, _ := net.SplitHostPort(req.RemoteAddr)
	from := r.machines[slices.IndexFunc(r.machines, func(m *machine) bool { return m.ip == ip })]
	store := strings.TrimPrefix(req.URL.Path, "/")
	r.storeMu.Lock()
	defer r.storeMu.Unlock()
	if status := r.status(store, from, len(write.Timeseries) == 0); status != 0 {
		w.WriteHeader(status)
		return
	}
	for _, series := range write.Timeseries {
		for _, x := range series.Samples {
			r.received[store][int64(x.Value)] = true
		}
	}
}

func (r *sendRun) respond(status func(store string, from *machine, empty bool) int) {
	r.storeMu.Lock()
	defer r.storeMu.Unlock()
	r.status = status
}

func (r *sendRun) load(m *machine, sections string) {
	r.sections[m] = sections
	r.reload(m)
}

// written returns the number of acknowledged samples.
func (r *sendRun) written() int {
	r.storeMu.Lock()
	defer r.storeMu.Unlock()
	return len(r.acked)
}

// missing returns the acknowledged samples in a range that none of the stores has.
func (r *sendRun) missing(from, to int, stores ...string) []int64 {
	r.storeMu.Lock()
	defer r.storeMu.Unlock()
	require.Less(r, from, to, "no sample was acknowledged")
	return slices.DeleteFunc(slices.Clone(r.acked[from:to]), func(v int64) bool {
		return slices.ContainsFunc(stores, func(store string) bool { return r.received[store][v] })
	})
}

// requireDelivered checks that each sample from the given one until now reaches one of the stores.
func (r *sendRun) requireDelivered(from int, stores ...string) {
	r.Helper()
	to := r.written()
	time.Sleep(handoverTime)
	require.Empty(r, r.missing(from, to, stores...), "samples that %v did not receive", stores)
}

func (r *sendRun) elect(m *machine) {
	for _, other := range r.machines {
		if p := other.running.Load(); p != nil && other != m && p.cluster.Roster.IsLeader() {
			require.NoError(r, p.cluster.Failover.TransferLeadership(r.Context(), m.id))
			return
		}
	}
}

func (r *sendRun) leaderChanges() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.elections) - 1
}

func statusIf(condition bool, status int) int {
	if condition {
		return status
	}
	return 0
}

func TestRemoteWriteFindsTheNodeThatIsAccepted(t *testing.T) {
	runSending(t, storeA+","+storeB, func(r *sendRun) {
		// The outage of store b must not prevent the handover.
		r.respond(func(store string, from *machine, _ bool) int {
			if store == "b" {
				return http.StatusServiceUnavailable
			}
			return map[*machine]int{r.leader: http.StatusForbidden, r.second: http.StatusNotFound}[from]
		})
		time.Sleep(2 * time.Minute)
		r.requireDelivered(0, "a")
		r.respond(func(string, *machine, bool) int { return 0 })
		r.requireDelivered(0, "b")
		require.Equal(r, 1, r.leaderChanges())
	})
}

func TestRemoteWriteFaultsThatNoHandoverSolves(t *testing.T) {
	runSending(t, storeA+","+storeB, func(r *sendRun) {
		for _, fault := range []func(store string, from *machine, empty bool) int{
			func(store string, _ *machine, _ bool) int {
				return statusIf(store == "a", http.StatusServiceUnavailable)
			},
			func(_ string, _ *machine, empty bool) int { return statusIf(!empty, http.StatusInternalServerError) },
			func(store string, from *machine, _ bool) int { // No node reaches both stores.
				return statusIf((store == "a") == (from == r.leader), http.StatusUnauthorized)
			},
		} {
			r.respond(fault)
			time.Sleep(3 * time.Minute)
			r.respond(func(string, *machine, bool) int { return 0 })
			r.requireDelivered(0, "a")
			require.Empty(r, r.missing(0, r.written()-10, "b"))
			require.Zero(r, r.leaderChanges())
		}
	})
}

// nginx responds with status 400 to an expired client certificate.
func TestRemoteWriteWithExpiredCertificates(t *testing.T) {
	runSending(t, storeA, func(r *sendRun) {
		expire := func(backendStatus int, expired ...*machine) {
			r.respond(func(_ string, from *machine, _ bool) int {
				if slices.Contains(expired, from) {
					return http.StatusBadRequest
				}
				return backendStatus
			})
			time.Sleep(3 * time.Minute)
		}
		expire(0, r.leader, r.second)
		r.requireDelivered(0, "a")
		require.Equal(r, 1, r.leaderChanges())

		// Those two are renewed, and the new leader's expires during an outage behind the gateway.
		expire(http.StatusBadGateway, r.third)
		expire(0, r.third)
		r.requireDelivered(0, "a")
		require.Equal(r, 2, r.leaderChanges())

		expire(0, r.machines...)
		renewed := r.written()
		expire(0)
		r.requireDelivered(renewed, "a")
		require.Equal(r, 2, r.leaderChanges())
	})
}

func TestRemoteWriteDropsInvalidSamples(t *testing.T) {
	for name, probeStatus := range map[string]int{"probes succeed": 0, "probes are invalid": 400, "probes cause errors": 500} {
		t.Run(name, func(t *testing.T) {
			runSending(t, storeA, func(r *sendRun) {
				respond := func(status int) int {
					r.respond(func(_ string, _ *machine, empty bool) int {
						if empty {
							return probeStatus
						}
						return status
					})
					return r.written()
				}
				invalid := respond(http.StatusBadRequest) + 1
				time.Sleep(time.Minute)
				valid := respond(0)
				time.Sleep(5 * time.Second)
				r.requireDelivered(valid, "a")
				const inFlight = 5
				require.Len(r, r.missing(invalid, valid-inFlight, "a"), valid-inFlight-invalid, "invalid samples blocked the queue")
				require.Zero(r, r.leaderChanges())
			})
		})
	}
}

func TestRemoteWriteHandoverWhenProbesAreInvalid(t *testing.T) {
	runSending(t, storeA, func(r *sendRun) {
		r.respond(func(_ string, from *machine, empty bool) int {
			if from == r.leader {
				return http.StatusUnauthorized
			}
			return statusIf(empty, http.StatusBadRequest)
		})
		time.Sleep(2 * time.Minute)
		r.requireDelivered(0, "a")
		require.Equal(r, 1, r.leaderChanges())
	})
}

func TestRemoteWriteRollout(t *testing.T) {
	for name, order := range map[string][]int{"leader first": {0, 1, 2}, "leader first, followers swapped": {0, 2, 1}, "leader last": {1, 2, 0}} {
		t.Run(name, func(t *testing.T) {
			runSending(t, storeA, func(r *sendRun) {
				// rollOut returns the number of samples that were written before a majority had the change.
				rollOut := func(sections string) (beforeMajority int) {
					s := &injection{w: r.world, rng: r.rng(11, 1)}
					s.findLeader()
					nodes, changes := append([]*machine{s.leader}, s.followers...), r.leaderChanges()
					for step, i := range order {
						r.load(nodes[i], sections)
						if step == 1 {
							beforeMajority = r.written()
						}
						time.Sleep(25 * time.Second)
					}
					require.LessOrEqual(r, r.leaderChanges()-changes, 1)
					return beforeMajority
				}
				const commitTime = 3 // In samples.
				rollOut(storeB)
				r.requireDelivered(0, "a", "b")
				added := rollOut(storeA+","+storeB) + commitTime
				r.requireDelivered(added, "a")
				removed := rollOut(storeA)
				require.Empty(r, r.missing(added, removed, "b"))
				after := r.written()
				r.requireDelivered(added, "a")
				require.Len(r, r.missing(after, r.written(), "b"), r.written()-after, "a removed endpoint received samples")
			})
		})
	}
}

func TestRemoteWriteWithLeaderThatLacksEndpoint(t *testing.T) {
	runSending(t, storeA, func(r *sendRun) {
		// The leader keeps the agreed endpoint after a reload, and hands over only when it is rejected.
		r.load(r.leader, "")
		time.Sleep(5 * time.Second)
		r.requireDelivered(0, "a")
		require.Zero(r, r.leaderChanges())
		r.respond(func(_ string, from *machine, _ bool) int { return statusIf(from == r.leader, http.StatusUnauthorized) })
		time.Sleep(5 * time.Second)
		r.requireDelivered(0, "a")
		require.Equal(r, 1, r.leaderChanges())

		// After a restart it has nothing to keep.
		r.leader.stop()
		r.leader.start()
		time.Sleep(30 * time.Second)
		r.elect(r.leader)
		time.Sleep(5 * time.Second)
		r.requireDelivered(0, "a")
	})
}

func TestRemoteWriteKeepsTheAgreedRelabeling(t *testing.T) {
	runSending(t, storeA, func(r *sendRun) {
		r.load(r.leader, storeADrops)
		time.Sleep(5 * time.Second)
		r.requireDelivered(0, "a")
		require.Zero(r, r.leaderChanges())

		// After a restart with a voter down, only the committed hash shows which of two files is right.
		r.third.stop()
		r.leader.stop()
		r.leader.start()
		time.Sleep(30 * time.Second)
		r.elect(r.leader)
		time.Sleep(10 * time.Second)
		r.requireDelivered(0, "a")
		require.True(r, r.second.running.Load().cluster.Roster.IsLeader())

		// If no live node has the agreed settings, the leader sends with its own.
		r.sections[r.second] = strings.Replace(storeADrops, "action: drop", "action: keep", 1)
		r.second.stop()
		r.second.start()
		time.Sleep(30 * time.Second)
		r.elect(r.second)
		time.Sleep(5 * time.Second)
		from := r.written()
		time.Sleep(5 * time.Second)
		r.requireDelivered(from, "a")
	})
}
