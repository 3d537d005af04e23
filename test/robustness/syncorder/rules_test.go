// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package syncorder

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

var (
	// disposable matches the paths that need not survive. Every other file must.
	disposable = regexp.MustCompile(`(\.tmp|\.swap|\.upload|\.part)(/|$)` +
		`|^n\d/(live|lock|\w+\.active|adopting|remote-write|objstore-cache)(/|$)` +
		`|^n\d/(snapshots-raft/incoming|ballast|island/fill)(/|$)` +
		`|/raft/log-end$`)

	raftSnapshot = regexp.MustCompile(`^n\d/snapshots-raft/\d+-(\d+)-\d+$`)
	logSegment   = regexp.MustCompile(`^(n\d)/raft/wal/(\d+)-\w+\.wal$`)
	raftStore    = regexp.MustCompile(`^n\d/raft/.*\.(wal|db)$`)
	// atomicTree matches the files of directories that cannot be opened if a part is missing.
	atomicTree = regexp.MustCompile(`^n\d/(snapshots-raft/[\d-]+/|island/values\.json$)`)
	// commitRecord matches the files that declare a directory complete, and captures the directory.
	commitRecord = regexp.MustCompile(`^(n\d/imports/[^/]+)/list$|^(bucket/\w{26})/meta\.json$|^(backup)/[^/]*\.json$`)
)

// The rules that every system call is checked against.
const (
	rulePublish  = "contents are durable before they get their final name"
	ruleCommit   = "a directory is durable before a record declares it complete"
	ruleAppend   = "the path of a Raft store is durable once the store has been synced"
	ruleTruncate = "a durable snapshot covers the entries that are removed from the log"
	ruleReplace  = "a newer snapshot is durable before an older one is removed"
	ruleRemove   = "a directory has durably lost its name before its files are removed"
)

func (tr *trace) check(rule, path string, unsynced []string) {
	tr.checked[rule]++
	if len(unsynced) > 0 {
		tr.t.Errorf("%s violates the rule that %s; not durable:\n%s", path, rule, strings.Join(unsynced, "\n"))
	}
}

func (tr *trace) beforeRename(from, to string) {
	if !disposable.MatchString(to) {
		tr.check(rulePublish, to, tr.disk.find(from).unsyncedTree(to))
	}
	if m := commitRecord.FindStringSubmatch(to); m != nil {
		tr.check(ruleCommit, to, tr.disk.unsynced(strings.Join(m[1:], "")))
	}
	if m := raftSnapshot.FindStringSubmatch(from); m != nil && disposable.MatchString(to) {
		tr.check(ruleReplace, from, tr.missingSnapshot(filepath.Dir(from), number(m[1]), from))
	}
}

func (tr *trace) beforeWrite(path string, n *inode) {
	if n.synced > 0 && raftStore.MatchString(path) {
		tr.check(ruleAppend, path, tr.disk.unsyncedPath(path))
	}
}

func (tr *trace) beforeRemove(path string) {
	if dir, _, ok := strings.Cut(path, ".tmp/"); ok && !disposable.MatchString(dir) {
		tr.check(ruleRemove, path, tr.disk.unsyncedPath(dir))
	}
	if atomicTree.MatchString(path) {
		tr.check(ruleRemove, path, []string{"a rename of its directory"})
	}
	removed := logSegment.FindStringSubmatch(path)
	if removed == nil {
		return
	}
	// A segment ends before the next one begins. Only the removal of the oldest is log compaction.
	for _, other := range tr.disk.list(filepath.Dir(path)) {
		next := logSegment.FindStringSubmatch(other)
		if next == nil || other == path {
			continue
		}
		if number(next[2]) > number(removed[2]) {
			tr.check(ruleTruncate, path, tr.missingSnapshot(removed[1]+"/snapshots-raft", number(next[2])-1, ""))
		}
		return
	}
}

// missingSnapshot returns nil if dir has a durable snapshot, other than except, that covers index.
func (tr *trace) missingSnapshot(dir string, index uint64, except string) []string {
	for _, path := range tr.disk.list(dir) {
		m := raftSnapshot.FindStringSubmatch(path)
		if m != nil && path != except && number(m[1]) >= index && len(tr.disk.unsynced(path)) == 0 {
			return nil
		}
	}
	return append(tr.disk.unsynced(dir), fmt.Sprint("any snapshot that covers index ", index))
}

func number(digits string) uint64 {
	n, _ := strconv.ParseUint(digits, 10, 64) // The patterns match only digits.
	return n
}
