// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package attribute_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/attribute"
)

type limits struct {
	Series int `json:"series"`
	Bytes  int `json:"bytes"`
}

// failures records the node and the name of each decoding failure.
type failures []string

func (f *failures) DecodeFailed(node, name string, _ error) { *f = append(*f, node+"/"+name) }

func TestGet(t *testing.T) {
	const valid, invalid = `{"series":7,"added_later":1}`, `{"series":7,"bytes":"many"}`
	for _, c := range []struct {
		name, raw        string
		stale            bool
		state            attribute.State
		value, lastKnown limits
	}{
		{name: "present", raw: valid, state: attribute.Present, value: limits{Series: 7}, lastKnown: limits{Series: 7}},
		{name: "not reported", state: attribute.NotReported},
		{name: "undecodable", raw: invalid, state: attribute.Undecodable},
		{name: "stale", raw: valid, stale: true, state: attribute.Stale, lastKnown: limits{Series: 7}},
		{name: "stale and not reported", stale: true, state: attribute.Stale},
		{name: "stale and undecodable", raw: invalid, stale: true, state: attribute.Stale},
	} {
		t.Run(c.name, func(t *testing.T) {
			var observed failures
			set := attribute.Set{Node: "n2", Values: map[string]json.RawMessage{}, Stale: c.stale, Observer: &observed}
			if c.raw != "" {
				set.Values["limits"] = json.RawMessage(c.raw)
			}
			r := attribute.NewKey[limits]("limits").Get(set)
			require.Equal(t, c.state, r.State)
			require.Equal(t, c.value, r.Value)
			require.Equal(t, c.raw != "", r.Reported())
			lastKnown, ok := r.LastKnown()
			require.Equal(t, c.lastKnown, lastKnown)
			require.Equal(t, c.raw == valid, ok)
			fallback := limits{Bytes: 1}
			require.Equal(t, c.state != attribute.Present, r.Or(fallback) == fallback)
			if c.raw == invalid {
				require.ErrorContains(t, r.Err, `decode node attribute "limits"`)
				require.Equal(t, failures{"n2/limits"}, observed)
			} else {
				require.NoError(t, r.Err)
				require.Empty(t, observed)
			}
			require.Equal(t, r, attribute.NewField[limits]("limits").Get(set))
		})
	}
}

func TestLookup(t *testing.T) {
	key := attribute.NewKey[int]("count")
	recent := map[string]attribute.Set{"n1": {Values: map[string]json.RawMessage{"count": []byte("3")}}, "n2": {}}
	require.Equal(t, 3, attribute.Lookup(key, recent, "n1").Value)
	require.Equal(t, attribute.NotReported, attribute.Lookup(key, recent, "n2").State)
	require.Equal(t, attribute.Stale, attribute.Lookup(key, recent, "n3").State)
}

// recorder holds the values of the published attributes and status fields.
type recorder map[string]any

func (r recorder) PublishAttribute(name string, value func() any) { r[name] = value() }
func (r recorder) AddStatusField(name string, value func() any)   { r[name] = value() }

func TestPublish(t *testing.T) {
	published := recorder{}
	attribute.NewKey[int]("a").Publish(published, func() int { return 0 })
	attribute.NewKey[int]("b").PublishOptional(published, func() (int, bool) { return 1, true })
	attribute.NewKey[int]("c").PublishOptional(published, func() (int, bool) { return 2, false })
	attribute.NewField[int]("d").Publish(published, func() int { return 3 })
	attribute.NewField[int]("e").PublishOptional(published, func() (int, bool) { return 4, false })
	require.Equal(t, recorder{"a": 0, "b": 1, "c": nil, "d": 3, "e": nil}, published)
}
