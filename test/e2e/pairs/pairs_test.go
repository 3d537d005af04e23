// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// start starts three nodes that deduplicate by the label "replica".
func start(t testing.TB, config string) *local.Cluster {
	t.Helper()
	file := filepath.Join(t.TempDir(), "deucalion.yml")
	require.NoError(t, os.WriteFile(file, []byte("storage: {tsdb: {out_of_order_time_window: 10m}}\n"+config), 0o644))
	c := harness.New(t, "--config.file="+file, "--web.remote-write-receiver.replica-label=replica")
	return c
}

func TestPair(t *testing.T) { testseed.Run(t, pairUnderFaults) }

func pairUnderFaults(t *testing.T, seed uint64) {
	bin := harness.BuildStock(t)
	for i, protocol := range []string{"1.0", "2.0"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel() // The subtests mostly sleep.
			runPair(t, bin, protocol, func(stream int) *rand.Rand { return rand.New(rand.NewPCG(seed, uint64(10*stream+i))) })
		})
	}
}

func runPair(t *testing.T, bin, protocol string, rng func(stream int) *rand.Rand) {
	c, f := start(t, ""), startFarm(t, rng(2))
	reference := f.startSender(t, bin, "reference", nil, "")
	a := f.startSender(t, bin, "a", startLink(t, "a", c.Nodes, 0), protocol)
	b := f.startSender(t, bin, "b", startLink(t, "b", c.Nodes, 1), protocol)
	harness.WaitReady(t, reference.Server)
	a.awaitDelivery(t, f.began)
	b.awaitDelivery(t, f.began)
	// The cluster cannot know the series of a family before it has seen a whole scrape.
	time.Sleep(4 * interval)
	from, end := time.Now(), time.Now().Add(length)

	var live map[string][]answer
	var background sync.WaitGroup
	t.Cleanup(background.Wait)
	watching, stopWatching := context.WithCancel(t.Context())
	defer stopWatching()
	background.Go(func() { live = watch(watching, c.Nodes) })
	failed := make(chan error, 1)
	background.Go(func() { failed <- f.failNodes(t, rng(0), end, c) })
	n := f.failSenders(t, rng(1), end, openings[protocol], [2]*sender{a, b})
	require.NoError(t, <-failed)

	run := span{from.UnixMilli() / every * every, time.Now().UnixMilli() / every * every}
	for _, s := range []*sender{a, b} {
		s.awaitDelivery(t, time.UnixMilli(run.to+(ahead+ruleSkew)*every))
	}
	stopWatching()
	background.Wait()
	for _, s := range []*sender{a, b} {
		require.NoError(t, s.Kill())
		s.link.Close() // This waits for the requests in flight.
		report(t, "rejected writes of "+s.Name, s.link.rejected)
	}
	f.logf(t, "all samples delivered")
	harness.Same(t, c)

	referenceClient := reference.Client()
	defer referenceClient.Close()
	undisturbed, err := referenceClient.ReadAll(t.Context())
	require.NoError(t, err)
	arrived := arrivals(t, a.link, b.link)
	achieved := &conditions{
		incomplete: firstScrapes(arrived),
		unended:    unendedPods(arrived),
		reference:  f.timeline(decode(undisturbed)),
		replicas:   [2]timeline{f.timeline(a.link.samples(t)), f.timeline(b.link.samples(t))},
		restarts:   [2][]span{a.restarts, b.restarts},
	}
	data := harness.ReadAll(t, c.Nodes[0])
	f.logf(t, "%d sender faults, %d series, %d samples stored, %d on the reference", n, len(data), data.Len(), undisturbed.Len())
	for key := range data {
		require.NotContains(t, key, "replica=")
	}
	stored := decode(data)
	report(t, "stored samples", f.checkSamples(stored, arrived, achieved, run))
	report(t, "partial scrapes", partialScrapes(stored, achieved.undecidable, run, f.began.UnixMilli()))
	f.compare(t, achieved, referenceClient, c.Nodes, live, run)
	if t.Failed() {
		f.dump(t, arrived, stored)
	}
}
