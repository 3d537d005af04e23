// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rollout

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/tally"
)

// parseVoters reads voters such as "a=x b'=y c". An apostrophe marks a wiped node, and a node without
// a value is down.
func parseVoters(text string) (voters []InheritingVoter) {
	for field := range strings.FieldsSeq(text) {
		v := InheritingVoter{ID: field[:1]}
		if directory, value, up := strings.Cut(field, "="); up {
			v.Directory, v.Values = directory, InheritedValues{"setting": value}
		}
		voters = append(voters, v)
	}
	return voters
}

func TestValueInEffect(t *testing.T) {
	// Each step lists the voters, and the value that must then be in effect.
	for name, steps := range map[string]string{
		"growth":                        "a=x: x; a=x b=y c=y: x; a b=y c=y: x; a b c: x; a=x b=y c=y: x",
		"growth before the first loads": "a: ; a b= c=: ; a=x b= c=: x",
		"absent setting":                "a=: ; a= b=y c=y: ; a=y b=y c=y: y",
		"bootstrap with an odd node":    "a=y b=x c=x: x",
		"founder that reports late":     "a=x b=x c: x; a=x b=y c=y: y",
		"rollout":                       "a=x b=x c=x: x; a=y b=x c=x: x; a=y b=y c=x: y",
		"rollout beside an heir":        "a=x b=x c=x d=x: x; a=x b=x c=x d=x e=z: x; a=y b=y c=y d=x e=z: y",
		"all wiped in turn":             "a=x b=x c=x: x; a=x b=x c'=y: x; a=x b'=y c'=y: x; a b'=y c'=y: x; a'=y b'=y c'=y: y",
		"last holder removed":           "a=x: x; a=x b=y c=y: x; b=y c=y: y",
		"last holder wiped, same value": "a=x: x; a=x b=y c=y: x; a'=x b=y c=y: x",
		"vote is permanent":             "a=x: x; a=x b=y c=y: x; a=x b=x c=x: x; a=x b=y c=y: y",
		"third value, holder first":     "a=x: x; a=x b=y c=y: x; a=z b=y c=y: z; a=z b=z c=y: z",
		"third value, holder last":      "a=x: x; a=x b=y c=y: x; a=x b=z c=z: x; a=z b=z c=z: z",
		"wiped and odd":                 "a=x b=y c=x: x; a=x b=y c'=y: x; a b=y c'=y: x",
		"two wiped and two odd":         "a=x b=y c=y d=x e=x: x; a=x b=y c=y d'=y e'=y: x",
		"odd node is no successor":      "a=x b=z c=x: x; a=x b=z c'=y: x; a'=y b=z c'=y: y",
		"odd node down":                 "a=x b=z c=x: x; a=x b=z c'=y: x; a'=y b c'=y: y",
		"holders disagree":              "a=x b=x: x; a=x b=x c=y d=y e=y: x; a=v b=w c=y d=y e=y: x",
		"recovery, then growth":         "a=x b=x c=x: x; a=z: z; a=z b'=x c'=x: z",
	} {
		t.Run(name, func(t *testing.T) {
			var record InheritedRecord
			inEffect := ""
			for step := range strings.SplitSeq(steps, "; ") {
				text, want, _ := strings.Cut(step, ": ")
				voters, before := parseVoters(text), inEffect
				for range 3 { // The first tally runs before the leader has updated the record.
					votes := tally.Tally[string]{Voters: len(voters)}
					for _, v := range voters {
						vote, inherits := record.Inherited(v, "setting", inEffect)
						if !inherits {
							vote = v.Values["setting"]
						}
						if v.reported() {
							votes.Votes = append(votes.Votes, vote)
						}
					}
					if winner, ok := tally.MajorityOf(votes); ok {
						inEffect = winner
					}
					require.Contains(t, []string{before, want}, inEffect, step)
					record = record.Next(voters, InheritedValues{"setting": inEffect}, nil)
				}
				require.Equal(t, want, inEffect, step)
				require.Equal(t, record, record.Next(voters, InheritedValues{"setting": inEffect}, nil), "the record must settle")
			}
		})
	}
}

func TestRecordHoldsOnlyDifferences(t *testing.T) {
	inEffect := InheritedValues{"same": "x", "other": "x"}
	voters := []InheritingVoter{{"a", "1", inEffect}, {"b", "2", InheritedValues{"same": "x"}}}
	record := InheritedRecord{}.Next(voters[:1], inEffect, nil).Next(voters, inEffect, nil)
	stored, err := json.Marshal(record)
	require.NoError(t, err)
	require.JSONEq(t, `{"directories": {"a": "1", "b": "2"}, "settings": {"other": {"value": "x", "heirs": ["b"], "holders": ["a"]}}}`, string(stored))
	require.Equal(t, InheritedRecord{Directories: map[string]string{"a": "1"}}, record.Next(voters[:1], inEffect, nil))
}

func TestPendingChangeSurvivesADownVoter(t *testing.T) {
	var record InheritedRecord
	for _, voters := range []string{"a=x b=x c=x", "a=x b=x c=x d=z e=z", "a=x b=x c=y d=z e=z", "a=y b=y c d=z e=z", "a=y b=y c d=z e=z"} {
		record = record.Next(parseVoters(voters), InheritedValues{"setting": "x"}, nil)
	}
	require.Equal(t, "y", record.Settings["setting"].Value)
}
