// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/encoding"
)

// EncodeNoop makes an entry without effect. A new leader proposes one: its
// application shows that the leader knows everything committed before its term.
func EncodeNoop() []byte { return seal(newEntry(KindNoop)) }

// EncodeTerm is EncodeNoop with a random number. So two terms that have begun with one number at one index can be told apart, which
// happens where disks are put back to an earlier state. Nobody reads it, but it is in the sum of the entry.
func EncodeTerm(nonce uint64) []byte {
	return seal(binary.LittleEndian.AppendUint64(newEntry(KindNoop), nonce))
}

// Cutoff is the new retention limit in milliseconds.
type Cutoff int64

// EncodeCutoff makes an entry that raises the retention limit to t
// (milliseconds): samples below are gone at once. t may be storage.NoTime or a
// limit that holds already; the entry then only drops idle series ids.
func EncodeCutoff(t int64) []byte {
	return seal(binary.AppendVarint(newEntry(KindCutoff), t))
}

// ClockBack is the time in milliseconds to which the clocks of the nodes were set back.
type ClockBack int64

// EncodeClockBack makes an entry that lets series go on at t though they have later samples. Those stay, and those of the same time are
// decided as ever.
func EncodeClockBack(t int64) []byte {
	return seal(binary.AppendVarint(newEntry(KindClockBack), t))
}

// Clean is the id of a clean.
type Clean string

// EncodeClean makes an entry upon which every node rewrites its blocks that
// hold deleted samples. WaitTask(id) tells when this node has.
func EncodeClean(id string) []byte { return seal(AppendString(newEntry(KindClean), id)) }

// UserSnapshot asks every node for a snapshot of the state at the entry's index
// in <data>/snapshots/<Name>. WaitTask(ID) tells when this node has it.
type UserSnapshot struct {
	ID, Name string
	Common   bool // in chunks that every version of Prometheus and Thanos reads, so without start timestamps
}

// EncodeUserSnapshot makes the entry.
func EncodeUserSnapshot(s UserSnapshot) []byte {
	k := KindUserSnapshot
	if s.Common {
		k = KindCommonSnapshot
	}
	return seal(AppendString(AppendString(newEntry(k), s.ID), s.Name))
}

// Delete removes the samples that exist at its log index, in the closed range
// [Mint, Maxt] (milliseconds), of every series that one of the selectors
// matches. All selectors take effect together.
type Delete struct {
	// ID makes the delete idempotent: one that was applied already has no effect,
	// so a retry after a lost answer cannot delete what was written meanwhile.
	ID         string
	Selectors  [][]*labels.Matcher
	Mint, Maxt int64
}

// EncodeDelete makes a delete entry.
func EncodeDelete(d Delete) []byte {
	b := AppendString(newEntry(KindDelete), d.ID)
	b = binary.AppendVarint(b, d.Mint)
	b = binary.AppendVarint(b, d.Maxt)
	b = binary.AppendUvarint(b, uint64(len(d.Selectors)))
	for _, ms := range d.Selectors {
		b = binary.AppendUvarint(b, uint64(len(ms)))
		for _, m := range ms {
			b = append(b, byte(m.Type))
			b = AppendString(b, m.Name)
			b = AppendString(b, m.Value)
		}
	}
	return seal(b)
}

func decodeDelete(p []byte) (Delete, error) {
	d := encoding.Decbuf{B: p}
	out := Delete{ID: ReadString(&d), Mint: d.Varint64(), Maxt: d.Varint64()}
	for n := d.Uvarint(); n > 0 && d.Err() == nil; n-- {
		var ms []*labels.Matcher
		for k := d.Uvarint(); k > 0 && d.Err() == nil; k-- {
			t, name, value := labels.MatchType(d.Byte()), ReadString(&d), ReadString(&d)
			if d.Err() != nil {
				break
			}
			if t < labels.MatchEqual || t > labels.MatchNotRegexp {
				return Delete{}, fmt.Errorf("%w: matcher type %d", ErrFormat, t)
			}
			m, err := labels.NewMatcher(t, name, value)
			if err != nil {
				return Delete{}, fmt.Errorf("%w: %w", ErrFormat, err)
			}
			ms = append(ms, m)
		}
		out.Selectors = append(out.Selectors, ms)
	}
	return out, Done(&d)
}

// MaxDigestRanges bounds the ranges of one digest.
const MaxDigestRanges = 16

// TimeRange is a closed range of timestamps in milliseconds.
type TimeRange struct {
	Mint int64 `json:"mint"`
	Maxt int64 `json:"maxt"`
}

// Contains tells whether all of x lies in r.
func (r TimeRange) Contains(x TimeRange) bool { return r.Mint <= x.Mint && x.Maxt <= r.Maxt }

// Digest asks every node for hashes of its logical state at the entry's index:
// one of the tables, and one of the samples of each range. WaitDigest(ID) returns
// this node's.
type Digest struct {
	ID string
	// Hurry makes the node work at full speed: somebody waits. Else it leaves most
	// of a core to the rest.
	Hurry  bool
	Ranges []TimeRange // at most MaxDigestRanges
}

// EncodeDigest makes the entry.
func EncodeDigest(d Digest) []byte {
	b := AppendString(newEntry(KindDigest), d.ID)
	hurry := byte(0)
	if d.Hurry {
		hurry = 1
	}
	b = binary.AppendUvarint(append(b, hurry), uint64(len(d.Ranges)))
	for _, r := range d.Ranges {
		b = binary.AppendVarint(binary.AppendVarint(b, r.Mint), r.Maxt)
	}
	return seal(b)
}

func decodeDigest(p []byte) (Digest, error) {
	d := encoding.Decbuf{B: p}
	x := Digest{ID: ReadString(&d)}
	hurry := d.Byte()
	n := d.Uvarint64()
	if d.Err() == nil && (hurry > 1 || n > MaxDigestRanges) {
		return Digest{}, fmt.Errorf("%w: digest of %d ranges, flag %d", ErrFormat, n, hurry)
	}
	x.Hurry = hurry == 1
	for ; n > 0 && d.Err() == nil; n-- {
		x.Ranges = append(x.Ranges, TimeRange{d.Varint64(), d.Varint64()})
	}
	return x, Done(&d)
}

// Settings are what must be the same on all nodes, whatever their configuration
// files say. An entry replaces all of them.
type Settings struct {
	// OutOfOrderWindow is how far behind the newest sample of all a sample may be
	// that is older than the newest of its own series. Zero: never. Resolution
	// 1 ms. As storage.tsdb.out_of_order_time_window of Prometheus.
	OutOfOrderWindow time.Duration `json:"out_of_order_window_ns"`
	// MaxExemplars bounds the exemplars kept, all series together; zero keeps none.
	MaxExemplars int64 `json:"max_exemplars"`
	// ClusterID is drawn at random by the first leader and never changes.
	ClusterID string `json:"cluster_id"`
	// MinVersion is the lowest entry-format level that a member must know.
	MinVersion uint32 `json:"min_version"`
	// ExternalLabels are those in force: global.external_labels of Prometheus.
	ExternalLabels labels.Labels `json:"external_labels,omitzero"`
	// ManyMachines is set for ever once the nodes are on more than one machine.
	// From then on the series of targets at localhost tell which.
	ManyMachines bool `json:"many_machines,omitzero"`
	// ReplicaLabels are the names of the labels by which replicas differ that send the same series, each on a line.
	ReplicaLabels string `json:"replica_labels,omitzero"`
	// Bucket reports whether the cluster keeps its history in object storage. It is false below
	// LevelOwnership.
	Bucket bool `json:"bucket,omitzero"`
	// BucketRetention is the age at which a majority of all voters would expire blocks in object
	// storage. 0 keeps them permanently, and is the value below LevelOwnership.
	BucketRetention time.Duration `json:"bucket_retention_ns,omitzero"`
}

// TakenOff are the names of the labels that writers take off, for they only tell which of several replicas has sent a series. None until all nodes know what
// to do then.
func (s Settings) TakenOff() []string {
	if s.ReplicaLabels == "" || s.MinVersion < LevelPairs {
		return nil
	}
	return strings.Split(s.ReplicaLabels, "\n")
}

// EncodeSettings makes a settings entry. Settings are rare and grow with
// versions, hence JSON.
func EncodeSettings(s Settings) []byte {
	b, err := json.Marshal(s)
	if err != nil {
		panic(fmt.Sprintf("settings are plain values: %v", err))
	}
	return seal(append(newEntry(KindSettings), b...))
}

func decodeSettings(p []byte) (Settings, error) {
	var s Settings
	if err := json.Unmarshal(p, &s); err != nil {
		return Settings{}, fmt.Errorf("%w: settings: %w", ErrFormat, err)
	}
	if s.OutOfOrderWindow < 0 || s.MaxExemplars < 0 {
		return Settings{}, fmt.Errorf("%w: negative settings", ErrFormat)
	}
	return s, nil
}
