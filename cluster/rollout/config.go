// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rollout

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Section is a part of the configuration, named after its key in the configuration file. The names
// are stored, so they must not change.
type Section string

// The sections, and the IDs of their items.
const (
	Jobs            Section = "scrape_configs"        // By job name.
	StaticTargets   Section = "static_configs"        // By job name, a space and the address.
	Rules           Section = "rule_files"            // One item, Whole.
	AlertRelabeling Section = "alert_relabel_configs" // One item, Whole.
	WriteRelabeling Section = "write_relabel_configs" // By remote-write endpoint.
)

// Sections lists all sections.
var Sections = []Section{Jobs, StaticTargets, Rules, AlertRelabeling, WriteRelabeling}

// Whole is the ID of the only item of a section that is agreed as a whole.
const Whole = ""

const (
	// Abstain is the hash of an item for which a node accepts any settings.
	Abstain = ""
	// Removed is the agreed hash of an item that a majority has removed and that some voter may still
	// have. It distinguishes an outdated file from an item that one node has on purpose.
	Removed = "removed"
)

// Hashes holds the hash of each item of a section, by ID. A missing ID is a vote for removing the
// item.
type Hashes map[string]string

// Config holds the hashes of a configuration. A missing section is not loaded yet.
type Config map[Section]Hashes

// Digest returns a short hash of c, or "" if c has no section.
func (c Config) Digest() string {
	if len(c) == 0 {
		return ""
	}
	h := sha256.New()
	for _, section := range slices.Sorted(maps.Keys(c)) {
		fmt.Fprintf(h, "%q\n", section)
		for _, id := range slices.Sorted(maps.Keys(c[section])) {
			fmt.Fprintf(h, "%q %q\n", id, c[section][id])
		}
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:8])
}

// Effective returns c without the removed items, which are forgotten once all voters lack them.
func (c Config) Effective() Config {
	out := Config{}
	for section, hashes := range c {
		hashes = maps.Clone(hashes)
		if maps.DeleteFunc(hashes, func(_, hash string) bool { return hash == Removed }); len(hashes) > 0 {
			out[section] = hashes
		}
	}
	return out
}

// with returns a copy of c in which a section is replaced.
func (c Config) with(section Section, hashes Hashes) Config {
	out := Config{}
	maps.Copy(out, c)
	if out[section] = maps.Clone(hashes); hashes == nil {
		out[section] = Hashes{}
	}
	return out
}

// Read returns the committed configuration.
func Read(state kv.Reader) Config {
	out, prefix := Config{}, kv.AgreedConfig.Prefix()
	for key, hash := range state.Values(prefix) {
		name, id, _ := strings.Cut(strings.TrimPrefix(key, prefix), "/")
		if out[Section(name)] == nil {
			out[Section(name)] = Hashes{}
		}
		out[Section(name)][id] = string(hash)
	}
	return out
}

// Report is one node's configuration. It is immutable, and part of the peer protocol.
type Report struct {
	// Loaded is what the node's files say. It is the node's vote.
	Loaded Config `json:"loaded"`
	// Kept holds the settings of an earlier configuration that the node still uses, because the
	// majority has not followed its reload yet.
	Kept Config `json:"kept,omitempty"`
}

// Summary identifies a Report, which may be too large to be a node attribute.
type Summary struct {
	Loaded string `json:"loaded"` // The digest of Report.Loaded.
	Kept   string `json:"kept,omitempty"`
}

// Summary returns the summary of r.
func (r Report) Summary() Summary { return Summary{r.Loaded.Digest(), r.Kept.Digest()} }
