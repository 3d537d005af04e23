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

// is tells whether a defect is the chosen one.
func is(name string) bool {
	exists = exists || name == chosen
	return name == chosen
}

// The defects; off.go describes them.
var (
	AckBeforeCommit     = is("ack-before-commit")
	StaleLinearizable   = is("stale-linearizable")
	IgnoreStaleness     = is("ignore-staleness")
	UnconfirmedLeader   = is("unconfirmed-leader")
	PublishEarly        = is("publish-early")
	HeartbeatFastPath   = is("heartbeat-fast-path")
	SkipLogFsync        = is("skip-log-fsync")
	ApplyTwice          = is("apply-twice")
	LoseDeleteAtFlush   = is("lose-delete-at-flush")
	LoseDeleteAtMerge   = is("lose-delete-at-merge")
	ForgetOutOfOrder    = is("forget-out-of-order")
	StaleSeriesRef      = is("stale-series-ref")
	IgnoreChecksum      = is("ignore-checksum")
	RestoreKeepsTables  = is("restore-keeps-tables")
	ForgetMissedDeletes = is("forget-missed-deletes")
	VoteWithoutMemory   = is("vote-without-memory")
	BlindDigest         = is("blind-digest")
	IgnoreLogChecksum   = is("ignore-log-checksum")
	HideForeignBlocks   = is("hide-foreign-blocks")
)

func init() {
	if chosen != "" && !exists {
		fmt.Fprintf(os.Stderr, "DEUCALION_PLANT: no defect %q\n", chosen)
		os.Exit(2)
	}
}

// Deadly ends the process when it is the work that DEUCALION_DEADLY names: "panic" or "kill", the kind, and a part of the name, with
// spaces between. The panic is in a goroutine that nobody recovers.
func Deadly(kind, name string) {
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
