// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rollout

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// viewOf returns the view of the first voter. Each character of votes stands for one voter: the hash
// of its job "j", "-" if it lacks the job, "*" if it abstains, "?" if its report is outdated, or "x" if
// it is down.
func viewOf(votes, committed string) *View {
	v := &View{Self: "0", Members: map[string]Member{}, Agreed: Config{}}
	if committed != "" {
		v.Agreed[Jobs] = Hashes{"j": committed}
	}
	for i, vote := range votes {
		id, hashes := string(rune('0'+i)), Hashes{"j": strings.Trim(string(vote), "*")}
		if v.Voters = append(v.Voters, id); vote == '-' {
			hashes = Hashes{}
		}
		if vote != 'x' {
			v.Members[id] = Member{Report: Report{Loaded: Config{Jobs: hashes}}, Current: vote != '?'}
		}
	}
	return v
}

func TestDecide(t *testing.T) {
	for _, c := range []struct{ votes, before, after string }{
		{"aab", "", "a"},
		{"abc", "", ""},
		{"abx", "", ""},
		{"a", "a", ""},
		{"baa", "a", "a"},
		{"bba", "a", "b"},
		{"bbx", "a", "b"},
		{"bax", "a", "a"},
		{"bcx", "a", "a"},
		{"bc?", "a", "a"},
		{"bca", "a", "a"},
		{"bcd", "a", ""},
		{"a--", "", ""},
		{"-aa", "a", "a"},
		{"--a", "a", Removed},
		{"--x", "a", Removed},
		{"--x", Removed, Removed},
		{"---", Removed, ""},
		{"---", "a", ""},
		{"aa-", Removed, "a"},
		{"ab-", Removed, Removed},
		{"a**", "", ""},
		{"a**", "a", "a"},
		{"b**", "a", ""},
		{"aabbx", "a", "a"},
		{"abbbx", "a", "b"},
	} {
		v, state := viewOf(c.votes, c.before), kv.Snapshot{}
		if c.before != "" {
			state["agreed/scrape_configs/j"] = []byte(c.before)
		}
		changes := v.Decide(Read(state))
		values, err := changes.Encoded()
		require.NoError(t, err)
		require.Equal(t, c.before == c.after, changes.Empty(), "%v", c)
		if !changes.Empty() {
			require.Equal(t, c.after, Read(kv.Snapshot(values))[Jobs]["j"], "%v", c)
		}
	}
}

// The committed hash outvotes a node while a voter is down, but only a fresh majority confirms it.
func TestVoterThatIsDown(t *testing.T) {
	v := viewOf("bax", "a")
	require.True(t, v.Outvoted(Jobs, "j"))
	require.Equal(t, []string{"1"}, v.Holders(Jobs, "j"))
	require.False(t, v.Confirms(Jobs, "j", "a"))
	require.True(t, viewOf("baa", "a").Confirms(Jobs, "j", "a"))
}

func TestDifferences(t *testing.T) {
	for _, c := range []struct {
		votes, committed string
		differs          bool
	}{{"baa", "a", true}, {"-aa", "a", true}, {"a--", Removed, true}, {"--a", Removed, false}, {"a--", "", false}, {"*aa", "a", false}} {
		require.Equal(t, c.differs, len(viewOf(c.votes, c.committed).Differences("0")) > 0, "%v", c)
	}
}

func TestReloadThatIsRolledBackIsNeverSeen(t *testing.T) {
	r := NewRegistry("a")
	r.Set(Jobs, Hashes{"j": "old"})
	before, release := r.View(), r.Hold()
	r.Set(Jobs, Hashes{"j": "new"})
	require.Same(t, before, r.View())
	r.Set(Jobs, Hashes{"j": "old"})
	release()
	require.Same(t, before, r.View())

	changed := r.Changed()
	r.Set(Jobs, Hashes{"j": "new"})
	<-changed
	require.Equal(t, "new", r.View().Own()[Jobs]["j"])
}
