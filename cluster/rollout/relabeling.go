// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rollout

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
