// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package requirement

import (
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/tally"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/durable"
)

const all = Receivers | Protections

func TestDecide(t *testing.T) {
	on, off, lost := Offer{On: TLS}, Offer{Off: TLS}, Offer{}
	for name, tc := range map[string]struct {
		before Set
		votes  []Offer // Of three voters.
		want   Set
	}{
		"the first node turns it on":   {0, []Offer{on, lost, lost}, 0},
		"the second node turns it on":  {0, []Offer{on, on, lost}, TLS},
		"only one voter responds":      {0, []Offer{on}, 0},
		"all nodes lose the flag":      {TLS, []Offer{lost, lost, lost}, TLS},
		"the first node turns it off":  {TLS, []Offer{off, on, on}, TLS},
		"a lost flag is no vote":       {TLS, []Offer{off, lost, lost}, TLS},
		"the second node turns it off": {TLS | Roles, []Offer{off, off, on}, Roles},
	} {
		require.Equal(t, tc.want, decide(tc.before, tally.Tally[Offer]{Voters: 3, Votes: tc.votes}), name)
	}
}

func TestJudge(t *testing.T) {
	restarted := stored{index: 10}
	for name, tc := range map[string]struct {
		offer Offer
		known knowledge
		want  Verdict
	}{
		"open cluster": {known: knowledge{view: &view{caughtUp: true}}},
		"lost flag": {
			offer: Offer{On: TLS},
			known: knowledge{view: &view{caughtUp: true, recorded: TLS | Passwords}},
			want:  Verdict{Lacking: Passwords},
		},
		"off on purpose": {offer: Offer{Off: OTLP}, known: knowledge{view: &view{caughtUp: true, recorded: OTLP, ofMajority: OTLP}}},
		"majority without a record": {
			known: knowledge{view: &view{caughtUp: true, ofMajority: OTLP}},
			want:  Verdict{Lacking: OTLP},
		},
		"last node of a rollout": {
			known: knowledge{view: &view{caughtUp: true, recorded: Passwords}, servedWithout: all},
			want:  Verdict{Lacking: Passwords, WasOpen: true},
		},
		"users removed at runtime": {
			known: knowledge{view: &view{caughtUp: true, recorded: Passwords}, servedWithout: all &^ Passwords},
			want:  Verdict{Lacking: Passwords},
		},
		"empty node": {offer: Offer{On: Roles}, known: knowledge{view: &view{}}, want: Verdict{Unverified: all &^ Roles}},
		"empty node hears of a record": {
			known: knowledge{view: &view{heard: true, reported: Passwords}, applied: 5},
			want:  Verdict{Lacking: Passwords},
		},
		"empty node of an open cluster": {known: knowledge{view: &view{heard: true}, applied: 5}},
		"island of an open cluster":     {known: knowledge{view: &view{}, stored: restarted, applied: 10}},
		"record in the unapplied log": {
			known: knowledge{view: &view{}, stored: stored{index: 10, required: Roles}},
			want:  Verdict{Lacking: Roles},
		},
		"entries before any report": {known: knowledge{view: &view{}, stored: restarted, applied: 11}, want: Verdict{Unverified: all}},
		"outdated records":          {known: knowledge{view: &view{caughtUp: true, reported: TLS}, stored: stored{index: 10, required: Roles}}},
	} {
		require.Equal(t, tc.want, judge(tc.offer, tc.known), name)
	}
}

func TestRecordsInTheLog(t *testing.T) {
	var required Set
	for _, next := range []Set{Passwords | OTLP, Passwords | TLS, 0} {
		b, err := fsm.EncodePut(kv.Unfenced, changesBetween(required, next))
		require.NoError(t, err)
		required = applyEntry(required, b)
		require.Equal(t, next, required)
	}
}

func TestStoredIDs(t *testing.T) {
	ids := []string{"remote_write", "otlp", "passwords", "tls", "verified_certificates", "mandatory_certificates", "roles"}
	require.Equal(t, ids, all.ids())
	require.Equal(t, all, parseIDs(append(ids, "of_a_later_release")))
}

func TestMarkerOfEarlierRelease(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "web-security")
	lacking := func(offer Offer) Set {
		m, err := openMarker(dir, offer, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		return judge(offer, knowledge{view: &view{caughtUp: true}, marker: m}).Lacking
	}
	require.Zero(t, lacking(Offer{}))
	require.NoFileExists(t, path)

	require.NoError(t, durable.ReplaceLine(path, []byte("--web.config.file --web.roles.file")))
	require.Zero(t, lacking(Offer{On: TLS | Roles}))
	require.Equal(t, Passwords|TLS|Roles, lacking(Offer{}))
	require.Equal(t, Roles, lacking(Offer{On: Passwords}))

	require.Zero(t, lacking(Offer{On: Passwords, Off: TLS | Roles}))
	line, err := durable.ReadLine(path)
	require.NoError(t, err)
	require.Equal(t, "--web.config.file", string(line), "the previous release reads this after a downgrade")
	require.Zero(t, lacking(Offer{Off: Passwords | TLS}))
	require.Zero(t, lacking(Offer{}))
}
