// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build plants

package plant

import (
	"fmt"
	"os"
	"strings"
	"syscall"
)

var chosen, exists = os.Getenv("DEUCALION_PLANT"), false

// is reports whether DEUCALION_PLANT enables the named bug.
func is(name string) bool {
	exists = exists || name == chosen
	return name == chosen
}

// CacheIgnores reports whether the result cache misses one cause of changes.
func CacheIgnores(cause string) bool { return cause == ignoredByCache }

var ignoredByCache = func() string {
	for cause := range strings.FieldsSeq("appends deletes imports cutoffs policies snapshots catalog clock held-samples other-sources reloads") {
		if is("cache-ignores-" + cause) {
			return cause
		}
	}
	return ""
}()

// The injected bugs. See off.go for descriptions.
var (
	AckBeforeCommit        = is("ack-before-commit")
	StaleLinearizable      = is("stale-linearizable")
	IgnoreStaleness        = is("ignore-staleness")
	UnconfirmedLeader      = is("unconfirmed-leader")
	PublishEarly           = is("publish-early")
	HeartbeatFastPath      = is("heartbeat-fast-path")
	SkipLogFsync           = is("skip-log-fsync")
	ApplyTwice             = is("apply-twice")
	LoseDeleteAtFlush      = is("lose-delete-at-flush")
	LoseDeleteAtCompaction = is("lose-delete-at-merge")
	ForgetOutOfOrder       = is("forget-out-of-order")
	StaleSeriesRef         = is("stale-series-ref")
	IgnoreChecksum         = is("ignore-checksum")
	RestoreKeepsTables     = is("restore-keeps-tables")
	ForgetMissedDeletes    = is("forget-missed-deletes")
	VoteAfterStateLoss     = is("vote-without-memory")
	BlindDigest            = is("blind-digest")
	IgnoreLogChecksum      = is("ignore-log-checksum")
	HideForeignBlocks      = is("hide-foreign-blocks")
)

func init() {
	if chosen != "" && !exists {
		fmt.Fprintf(os.Stderr, "DEUCALION_PLANT: unknown bug %q\n", chosen)
		os.Exit(2)
	}
}

// CrashOn crashes the process if the operation matches DEUCALION_DEADLY. That variable has three
// space-separated fields: "panic" or "kill", the kind of the operation, and a substring of its
// name. The panic is raised in a new goroutine so that it cannot be recovered.
func CrashOn(kind, name string) {
	how, work, _ := strings.Cut(os.Getenv("DEUCALION_DEADLY"), " ")
	of, part, ok := strings.Cut(work, " ")
	if !ok || of != kind || !strings.Contains(name, part) {
		return
	}
	if how == "kill" {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL) // never fails
	}
	go panic("planted: " + kind + " " + name)
	select {}
}
