// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/history/bucket"
)

const (
	recordDir     = "deucalion/"
	recordVersion = 1
	recordTask    = "write the owner record"
	// fenceDuration is how long no block is marked or deleted after another copy of the cluster has
	// written the owner record. Two running copies keep overwriting each other's record, so both
	// stay fenced. After a disk rollback there is no second writer, and the fence expires.
	fenceDuration = time.Hour
)

// ownerRecord is the object that a cluster keeps in the bucket for each set of external labels. It
// lets the cluster detect a wrong bucket or a second writer, and passes its deletes on to a
// replacement cluster.
type ownerRecord struct {
	Version int               `json:"version"`
	Labels  map[string]string `json:"labels"`
	Token   string            `json:"token"`   // See bucket.State.RecordToken.
	Created int64             `json:"created"` // See bucket.State.Created.
	// Origin is the log position of the writer. A position that is not in the reader's past reveals
	// a clone.
	Origin bucket.Origin `json:"origin"`
	// Deletes lets a replacement cluster hide the samples that read-only blocks still hold.
	Deletes []bucket.Mask `json:"deletes,omitempty"`
	// Discarded names the records whose deletes an operator rejected.
	Discarded []string `json:"discarded,omitempty"`
}

func recordPrefix(scope bucket.Scope) string { return fmt.Sprintf("%s%016x-", recordDir, scope) }

// recordName returns the object name of the owner record. It uses the first cluster ID, so that a
// recovered copy and its original share a record.
func recordName(c bucket.Catalog, scope bucket.Scope) string {
	return recordPrefix(scope) + c.Clusters[0] + ".json"
}

// recordState is the leader's cached view of the owner record.
type recordState struct {
	read    time.Time // When the record was last read.
	written time.Time
	content recordContent
	// unconfirmed is the time since which no majority has confirmed this node's record check. It is
	// zero while a majority does.
	unconfirmed time.Time
}

// recordContent summarizes the owner record. If it changes, the record is rewritten immediately.
type recordContent struct {
	name       string
	masks      int
	newestMask uint64
	discarded  int
}

// syncRecord checks the owner record for a second writer, and then overwrites it.
func (l *leader) syncRecord(term context.Context, c bucket.Catalog) (bool, error) {
	content := recordContent{name: recordName(c, l.scope), masks: len(c.Masks), discarded: len(c.Review.Discarded)}
	if len(c.Masks) > 0 {
		content.newestMask = c.Masks[len(c.Masks)-1].Index
	}
	if content == l.record.content && l.lastRecordCheck().Found && time.Since(l.record.written) < listInterval {
		return false, nil
	}
	old, err := readRecord(term, l.store, content.name)
	if err != nil && !errors.Is(err, errBadRecord) {
		return false, err
	}
	if content.name == c.Record {
		l.setRecordCheck(protocol.OwnerRecordCheck{Token: c.RecordToken, Found: old.Token == c.RecordToken})
		// Replace a missing record only if a majority of the voters cannot find it either.
		if old.Token != c.RecordToken {
			if ok, err := l.sameBucket(c); !ok {
				l.delay(recordTask, pollInterval*5)
				return false, err
			}
		}
	}
	if _, past := sharedIndex(l.opts.FSM, &old.Origin); old.Token != "" && !past {
		if err := l.fence(term); err != nil {
			return false, err
		}
	}
	l.record.read = time.Now()
	record := ownerRecord{
		Version: recordVersion, Token: cmp.Or(old.Token, rand.Text()), Labels: l.labels.Map(), Created: c.Created,
		Origin: originOf(l.opts.FSM), Discarded: c.Review.Discarded,
		Deletes: slices.DeleteFunc(slices.Clone(c.Masks), func(m bucket.Mask) bool { return m.Scope != l.scope }),
	}
	text, err := json.Marshal(record)
	if err != nil {
		return false, err
	}
	if err := l.store.Upload(term, content.name, bytes.NewReader(text)); err != nil {
		return false, err
	}
	err = l.update(term, func(e *edit) error {
		e.state.Record, e.state.RecordToken = content.name, record.Token
		return nil
	})
	if err != nil {
		return false, err
	}
	l.setRecordCheck(protocol.OwnerRecordCheck{Token: record.Token, Found: true})
	l.record.written, l.record.content = time.Now(), content
	return false, nil
}

// fence pauses compaction and deletion for fenceDuration.
func (l *leader) fence(term context.Context) error {
	until := time.Now().Add(fenceDuration)
	err := l.update(term, func(e *edit) error { e.state.FencedUntil = until.UnixMilli(); return nil })
	if err == nil {
		l.opts.Logger.Warn("Another copy of this cluster has written to the bucket; compaction and deletion are paused. "+
			"This is expected once after a disk rollback. If a clone is running, stop it or change its external labels", "until", until.UTC())
	}
	return err
}

func fenced(c bucket.Catalog) bool { return time.Now().UnixMilli() < c.FencedUntil }

var errBadRecord = errors.New("invalid owner record")

// findRecord reports whether a bucket has the owner record that the catalog names.
func findRecord(ctx context.Context, b objstore.BucketReader, c bucket.Catalog) (bool, error) {
	r, err := readRecord(ctx, b, c.Record)
	if errors.Is(err, errBadRecord) {
		err = nil
	}
	return r.Token == c.RecordToken, err
}

// requireRecord returns an error if the cluster has an owner record that the bucket lacks.
func requireRecord(ctx context.Context, b objstore.BucketReader, c bucket.Catalog) error {
	if c.Record == "" {
		return nil
	}
	found, err := findRecord(ctx, b, c)
	if err == nil && !found {
		err = errors.New(wrongBucketMessage)
	}
	return err
}

const wrongBucketMessage = "this node does not find the cluster's owner record, so it may use another bucket; check its --objstore.config-file and mounts"

// readRecord reads an owner record. It returns the zero value if the record does not exist.
func readRecord(ctx context.Context, b objstore.BucketReader, name string) (r ownerRecord, err error) {
	text, found, err := bucket.Get(ctx, b, name)
	if !found {
		return r, err
	}
	if err = json.Unmarshal(text, &r); err == nil && r.Version != recordVersion {
		err = fmt.Errorf("unknown version %d", r.Version)
	}
	if err != nil {
		return ownerRecord{}, fmt.Errorf("%w %s: %w", errBadRecord, name, err)
	}
	return r, nil
}
