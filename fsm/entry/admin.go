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

// EncodeNoop returns an entry that has no effect. A new leader proposes one, because applying it
// proves that the leader has applied everything committed before its term.
func EncodeNoop() []byte { return seal(newEntry(KindNoop)) }

// EncodeTerm returns a no-op entry that contains a random nonce. The nonce is never decoded, but it
// changes the entry's checksum. This distinguishes two terms that start with the same number at the
// same index, which can happen after disks are rolled back to an earlier state.
func EncodeTerm(nonce uint64) []byte {
	return seal(binary.LittleEndian.AppendUint64(newEntry(KindNoop), nonce))
}

// Cutoff is an entry that raises the retention cutoff. Its value is in milliseconds.
type Cutoff int64

// EncodeCutoff returns an entry that raises the retention cutoff to t, in milliseconds. Older
// samples become invisible immediately. If t is storage.NoTime or not above the current cutoff, the
// entry only drops the IDs of idle series.
func EncodeCutoff(t int64) []byte {
	return seal(binary.AppendVarint(newEntry(KindCutoff), t))
}

// ClockBack is an entry that records that the nodes' clocks were set back. Its value is the new
// time in milliseconds.
type ClockBack int64

// EncodeClockBack returns an entry that lets series accept samples from t on, even if they have
// later samples. Those samples are kept, and the usual rules apply to a new sample with the same
// timestamp as an existing one.
func EncodeClockBack(t int64) []byte {
	return seal(binary.AppendVarint(newEntry(KindClockBack), t))
}

// Clean is an entry that requests a tombstone cleanup. Its value is the task ID.
type Clean string

// EncodeClean returns an entry that makes every node rewrite its blocks that contain deleted
// samples. FSM.WaitTask(id) waits for the local node to finish.
func EncodeClean(id string) []byte { return seal(AppendString(newEntry(KindClean), id)) }

// UserSnapshot is an entry that makes every node write a snapshot of the state at the entry's index
// to <data>/snapshots/<Name>. FSM.WaitTask(ID) waits for the local node to finish.
type UserSnapshot struct {
	ID, Name string
	// Common restricts the snapshot to chunk encodings that every version of Prometheus and Thanos
	// can read, which drops start timestamps.
	Common bool
}

// EncodeUserSnapshot returns the entry for s.
func EncodeUserSnapshot(s UserSnapshot) []byte {
	k := KindUserSnapshot
	if s.Common {
		k = KindCommonSnapshot
	}
	return seal(AppendString(AppendString(newEntry(k), s.ID), s.Name))
}

// Delete is an entry that removes samples in the closed range [Mint, Maxt], in milliseconds, from
// every series that matches at least one selector. It only affects samples that exist at its log
// index. All selectors take effect atomically.
type Delete struct {
	// ID makes the delete idempotent. An ID that was already applied has no effect, so a retry
	// after a lost response cannot delete samples written in between.
	ID         string
	Selectors  [][]*labels.Matcher
	Mint, Maxt int64
}

// EncodeDelete returns the entry for d.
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

// MaxDigestRanges is the maximum number of time ranges in a Digest.
const MaxDigestRanges = 16

// TimeRange is a closed range of timestamps in milliseconds.
type TimeRange struct {
	Mint int64 `json:"mint"`
	Maxt int64 `json:"maxt"`
}

// Contains reports whether x lies entirely within r.
func (r TimeRange) Contains(x TimeRange) bool { return r.Mint <= x.Mint && x.Maxt <= r.Maxt }

// Digest is an entry that requests a consistency check. Every node hashes its logical state at the
// entry's index, producing one hash for the tables and one for the samples in each range.
// FSM.WaitDigest(ID) returns the local node's result.
type Digest struct {
	ID string
	// Hurry makes nodes hash at full speed, because a user is waiting. Otherwise they use a
	// fraction of one CPU core.
	Hurry  bool
	Ranges []TimeRange // At most MaxDigestRanges.
}

// EncodeDigest returns the entry for d.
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
		return Digest{}, fmt.Errorf("%w: digest has %d ranges and hurry flag %d", ErrFormat, n, hurry)
	}
	x.Hurry = hurry == 1
	for ; n > 0 && d.Err() == nil; n-- {
		x.Ranges = append(x.Ranges, TimeRange{d.Varint64(), d.Varint64()})
	}
	return x, Done(&d)
}

// Settings are the parameters that must be the same on all nodes, regardless of their configuration
// files. A settings entry replaces all of them.
type Settings struct {
	// OutOfOrderWindow is how far an out-of-order sample may lag behind the newest sample of any
	// series, like Prometheus's storage.tsdb.out_of_order_time_window. Zero rejects all
	// out-of-order samples. The resolution is 1ms.
	OutOfOrderWindow time.Duration `json:"out_of_order_window_ns"`
	// MaxExemplars limits the total number of stored exemplars. Zero disables exemplar storage.
	MaxExemplars int64 `json:"max_exemplars"`
	// ClusterID is chosen at random by the first leader and never changes.
	ClusterID string `json:"cluster_id"`
	// MinVersion is the log format level that the cluster uses. Every member must support it. See
	// Level.
	MinVersion uint32 `json:"min_version"`
	// ExternalLabels are the global.external_labels in effect.
	ExternalLabels labels.Labels `json:"external_labels,omitzero"`
	// ManyMachines is set permanently once the nodes run on more than one host. From then on, the
	// series of localhost targets identify the host.
	ManyMachines bool `json:"many_machines,omitzero"`
	// ReplicaLabels is a newline-separated list of the label names that distinguish the replicas of
	// an HA pair.
	ReplicaLabels string `json:"replica_labels,omitzero"`
	// Bucket reports whether the cluster keeps its history in object storage. It is false below
	// LevelOwnership.
	Bucket bool `json:"bucket,omitzero"`
	// BucketRetention is the age at which a majority of all voters would expire blocks in object
	// storage. 0 keeps them permanently, and is the value below LevelOwnership.
	BucketRetention time.Duration `json:"bucket_retention_ns,omitzero"`
}

// TakenOff returns the names of the replica labels, which proposers remove from incoming series
// because they only identify the sending replica. It returns nil until all nodes support HA
// deduplication (LevelPairs).
func (s Settings) TakenOff() []string {
	if s.ReplicaLabels == "" || s.MinVersion < LevelPairs {
		return nil
	}
	return strings.Split(s.ReplicaLabels, "\n")
}

// EncodeSettings returns the entry for s. The payload is JSON, because settings entries are rare
// and new versions add fields.
func EncodeSettings(s Settings) []byte {
	b, err := json.Marshal(s)
	if err != nil {
		panic(fmt.Sprintf("encode settings: %v", err))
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
