// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// with returns ld with a further label, whose value is format applied to number(i).
func (ld load) with(name, format string, number func(i int) int) load {
	return func(i int) labels.Labels {
		return labels.NewBuilder(ld(i)).Set(name, fmt.Sprintf(format, number(i))).Labels()
	}
}

func among(n int) func(int) int { return func(i int) int { return i % n } }
func every(n int) func(int) int { return func(i int) int { return i / n } }

// inPods returns a load of the job that the tests in this file share.
func inPods(pairs ...string) load {
	return loadOf(append([]string{"__name__", "requests", "job", "pods"}, pairs...)...)
}

// sharedJobLimit gives a reserve of 1,000 series.
const sharedJobLimit = 8000

// newSharedJob returns a node on which the job has three quarters of the limit.
func newSharedJob(t *testing.T) (*FSM, *raftLog) {
	f, l := newSingleNode(t)
	f.LimitSeries(SeriesLimit{Series: sharedJobLimit})
	inPods("old", "#").send(t, f, l, sharedJobLimit*3/4)
	return f, l
}

// Within a job, whatever has grown is named and stopped. The job's other targets get new series,
// even of the same metric, and other jobs keep their part of the reserve.
func TestOffenderPaysWithinJob(t *testing.T) {
	search := inPods("namespace", "search", "request_id", "#")
	shop := inPods("namespace", "shop", "path", "#").with("pod", "shop-5d4f-%d", every(50))
	const deployment = `{namespace="search", pod=~"api-.*"}`
	for name, test := range map[string]struct {
		offender, victim load
		target, label    string
	}{
		"one pod": {search.with("pod", "api-7c9b-%d", among(1)), shop, `{namespace="search", pod="api-7c9b-0"}`, "request_id"},
		"many metrics": {
			search.with("pod", "api-7c9b-%d", among(1)).with("__name__", "m%d", among(50)), shop.with("__name__", "shop%d", among(50)),
			`{namespace="search", pod="api-7c9b-0"}`, "request_id",
		},
		"replica of the offender": {
			search.with("pod", "api-7c9b-%d", among(1)), search.with("pod", "api-5d4f-%d", every(50)),
			`{namespace="search", pod="api-7c9b-0"}`, "request_id",
		},
		"three pods":     {search.with("pod", "api-7c9b-%d", among(3)), shop, deployment, "request_id"},
		"forty pods":     {search.with("pod", "api-7c9b-%d", among(40)), shop, deployment, "request_id"},
		"churning pods":  {search.with("pod", "api-%d-x", every(300)), shop, deployment, "request_id"},
		"same namespace": {search.with("pod", "api-7c9b-%d", among(40)), search.with("pod", "web-5d4f-%d", every(50)), deployment, "request_id"},
		"one instance":   {inPods("instance", "a", "path", "#"), inPods("path", "#").with("instance", "b%d", every(50)), `{instance="a"}`, "path"},
		"many instances": {inPods("user", "#").with("instance", "a%d", among(40)), inPods("path", "#").with("instance", "b%d", every(50)), "", "user"},
		"instance label": {inPods("namespace", "search", "instance", "#"), shop, `{namespace="search"}`, "instance"},
		"only instance":  {inPods("instance", "#"), inPods("instance", "b", "path", "#"), "", "instance"},
		"host":           {inPods("host", "a", "path", "#"), inPods("path", "#").with("host", "b%d", every(50)), `{host="a"}`, "path"},
		"no identity":    {inPods("user", "#"), inPods("path", "#"), "", "user"},
		"no job": {
			inPods("job", "", "instance", "a", "path", "#"), inPods("job", "", "path", "#").with("instance", "b%d", every(50)),
			`{instance="a"}`, "path",
		},
	} {
		t.Run(name, func(t *testing.T) {
			f, l := newSharedJob(t)
			_, advice := test.offender.send(t, f, l, sharedJobLimit/2)
			require.Contains(t, advice, test.target)
			require.Contains(t, advice, "is growing because of label "+test.label)
			require.InDelta(t, 1.015, f.SeriesLevel(), 0.017)
			require.Len(t, f.Offenders(), 1)
			require.Equal(t, test.target, f.Offenders()[0].Target)

			accepted, advice := test.victim.send(t, f, l, 200)
			require.Equal(t, 200, accepted, advice)
			if test.target != "" {
				require.True(t, f.ExceedsFairShare(test.offender(0)))
				require.False(t, f.ExceedsFairShare(test.victim(0)), "an island must make room for the victim")
			}

			// However the job goes on, it takes at most half of the reserve.
			test.offender.send(t, f, l, sharedJobLimit)
			test.offender.with("namespace", "new%d", every(1)).send(t, f, l, 1000)
			require.LessOrEqual(t, f.SeriesLevel(), 1+SeriesReserve/2+0.001)
			accepted, advice = loadOf("__name__", "orders", "job", "other", "path", "#").send(t, f, l, 200)
			require.Equal(t, 200, accepted, advice)
		})
	}
}

// A target that finds no room is told whose fault that is. It does not count as an offender, and
// does not delay the freeing of the offender's series.
func TestVictimIsNotBlamed(t *testing.T) {
	for name, victim := range map[string]load{
		"same metric":  inPods("namespace", "shop", "shop_path", "#").with("pod", "shop-%d", every(50)),
		"other metric": inPods("namespace", "shop", "__name__", "shop_#").with("pod", "shop-%d", every(50)),
		"one target":   inPods("namespace", "shop", "pod", "shop-0", "shop_path", "#"),
		"other job":    loadOf("__name__", "shop_orders", "job", "shop", "shop_path", "#"),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, l := newSharedJob(t)
				inPods("namespace", "search", "pod", "api-0", "request_id", "#").with("__name__", "search_%d", among(50)).send(t, f, l, 3000)
				if name == "other job" { // Leaves it less than it takes to become a suspect.
					loadOf("__name__", "a", "job", "a", "id", "#").send(t, f, l, 1000)
					loadOf("__name__", "b", "job", "b", "id", "#").send(t, f, l, 1000)
					loadOf("__name__", "c", "job", "c", "id", "#").send(t, f, l, 1000)
				}
				time.Sleep(OffenderTTL)
				_, advice := victim.send(t, f, l, 1000)
				require.Contains(t, advice, `target {namespace="search", pod="api-0"} of job "pods" exceeds its fair share`)
				require.Contains(t, advice, "because of label request_id")
				require.NotContains(t, advice, "shop")
				require.NotContains(t, advice, "delete")
				require.Empty(t, f.Offenders())
			})
		})
	}
}

// The offender's label is named although thousands of other series are newer than its own.
func TestLabelOfEarlierOffenderIsNamed(t *testing.T) {
	f, l := newSingleNode(t)
	f.LimitSeries(SeriesLimit{Series: 48_000})
	offender := inPods("instance", "a", "request_id", "#")
	offender.send(t, f, l, 48_000)
	accepted, _ := inPods("path", "#").with("namespace", "team%d", among(2)).send(t, f, l, 2100)
	require.Equal(t, 2100, accepted)
	_, advice := inPods("instance", "a", "request_id", "new-#").send(t, f, l, 1)
	require.Contains(t, advice, `target {instance="a"} of job "pods" exceeds its fair share: metric requests is growing because of label request_id`)
}

// If each series is a new target, only the newest series have accounts, and rejected ones get none.
func TestTargetAccountsAreBounded(t *testing.T) {
	f, l := newSharedJob(t)
	inPods("instance", "#").send(t, f, l, 5*sharedJobLimit)
	require.Less(t, f.local.limiter.shareBytes.Load(), int64(5*sharedJobLimit))
}
