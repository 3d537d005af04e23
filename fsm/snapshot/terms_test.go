// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTerms(t *testing.T) {
	log := Terms{{10, 2, 1}, {20, 3, 2}, {30, 5, 3}}
	for name, c := range map[string]struct {
		index  uint64
		last   Term
		ok     bool
		shared uint64
	}{
		"new":                         {ok: true},
		"before the first known term": {index: 9, last: Term{5, 1, 9}, ok: true},
		"in the middle of a term":     {index: 25, last: log[1], ok: true, shared: 20},
		"same state":                  {index: 30, last: log[2], ok: true, shared: 30},
		"further":                     {index: 99, last: log[2], ok: true, shared: 30},
		"newer term":                  {index: 99, last: Term{40, 6, 1}, ok: true},
		"continued an old term":       {index: 30, last: log[1], shared: 20},
		"continued a term before the first known one": {index: 10, last: Term{5, 1, 9}},
		"term that is not in the log":                 {index: 26, last: Term{26, 4, 9}},
		"term started twice":                          {index: 31, last: Term{31, 5, 9}},
		"term started twice at the same index":        {index: 30, last: Term{30, 5, 9}},
		"no known term, but past the first term":      {index: 10},
	} {
		t.Run(name, func(t *testing.T) {
			ok, shared := log.Has(c.index, c.last)
			require.Equal(t, c.ok, ok)
			require.Equal(t, c.shared, shared)
		})
	}
	ok, _ := Terms(nil).Has(9, Term{5, 1, 9})
	require.True(t, ok)
}

func TestSharedTerms(t *testing.T) {
	log := Terms{{10, 2, 1}, {20, 3, 2}, {30, 5, 3}}
	for name, c := range map[string]struct {
		index uint64
		other Terms
		want  uint64
	}{
		"an earlier state":                    {25, log[:2], 25},
		"the same term":                       {35, log, 35},
		"a very old state":                    {7, Terms{{5, 1, 9}}, 7},
		"rolled back in the middle of a term": {40, Terms{{10, 2, 1}, {20, 3, 2}, {35, 5, 8}}, 29},
		"rolled back further":                 {40, Terms{{10, 2, 1}, {15, 3, 8}, {30, 5, 9}}, 14},
		"continued a term that has ended":     {26, log[:1], 19},
		"nothing in common":                   {40, Terms{{12, 2, 7}}, 9},
		"no known term":                       {15, nil, 9},
	} {
		require.Equal(t, c.want, log.Shared(c.index, c.other), name)
	}
	require.EqualValues(t, 9, Terms(nil).Shared(15, log), "the log has no term yet")
}
