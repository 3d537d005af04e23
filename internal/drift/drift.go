// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package drift helps a node to detect that its configuration differs from the majority's.
package drift

import (
	"crypto/sha256"
	"fmt"

	"github.com/prometheus/prometheus/model/relabel"
)

// HashRelabeling returns a hash of relabeling rules that does not depend on their formatting or on
// whether defaults are spelled out. Nodes of different versions compare their hashes, so the
// encoding must not change.
func HashRelabeling(rules []*relabel.Config) string {
	h := sha256.New()
	for _, r := range rules {
		fmt.Fprintf(h, "%q %q %q %d %q %q %q\n",
			sourceLabels(r), r.Separator, r.Regex.String(), r.Modulus, r.TargetLabel, r.Replacement, r.Action)
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:8])
}

func sourceLabels(r *relabel.Config) (out []string) {
	for _, name := range r.SourceLabels {
		out = append(out, string(name))
	}
	return out
}

// Outvoted reports whether a majority of the voters agrees on a value other than own. votes has no
// element for a voter that abstains.
func Outvoted[T comparable](own T, votes []T, voters int) bool {
	counts := map[T]int{}
	for _, vote := range votes {
		if counts[vote]++; vote != own && counts[vote] > voters/2 {
			return true
		}
	}
	return false
}
