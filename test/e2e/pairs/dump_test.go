// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"bufio"
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// dump writes all sent and stored samples to a file that outlives the test, because the timing of a
// failed run cannot be repeated. Sorting the lines of a family by Raft index gives the order in
// which the cluster saw its samples.
func (f *farm) dump(t *testing.T, arrived, stored map[string][]sent) {
	file, err := os.CreateTemp("", "deucalion-pairs-*.tsv")
	require.NoError(t, err)
	defer file.Close()
	w, began := bufio.NewWriter(file), f.began.UnixMilli()
	fmt.Fprintln(w, "index\tsender\ttime\tlatency\tvalue\tseries")
	for _, all := range []map[string][]sent{arrived, stored} {
		for key, samples := range all {
			for _, x := range samples {
				latency, v := fmt.Sprint(x.accepted-x.t), fmt.Sprint(x.v)
				if x.accepted == never {
					latency = "unconfirmed"
				}
				if x.stale {
					v = "stale"
				}
				fmt.Fprintf(w, "%d\t%s\t%d\t%s\t%s\t%s\n", x.index, x.by, x.t-began, latency, v, key)
			}
		}
	}
	require.NoError(t, w.Flush())
	t.Logf("%s lists the sent samples, and the stored ones without a sender", file.Name())
}
