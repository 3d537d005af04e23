// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/storage/expiry"
)

// PolicyFile is the content of --storage.retention.policy-file. The zero value stands for a node
// without the flag.
type PolicyFile struct {
	// Policy includes the default rule, if it needs one.
	Policy expiry.Policy
	// Vote is the node's cluster.Retention.Policy.
	Vote string
	// Warnings describe valid rules that are probably mistakes.
	Warnings []string
}

// policyLoader reads the retention policy file.
type policyLoader struct {
	path            string // "" if there is none
	hasBucket       bool
	bucketRetention time.Duration
}

// load reads and validates the file. local is the node's retention time.
func (l policyLoader) load(local time.Duration) (f PolicyFile, err error) {
	if l.path == "" {
		return f, nil
	}
	text, err := expiry.ReadFile(l.path)
	if err == nil {
		f.Policy, err = expiry.Parse(text)
	}
	if err != nil {
		return f, fmt.Errorf("--storage.retention.policy-file=%s: %w", l.path, err)
	}
	if !l.hasBucket {
		f.Policy = f.Policy.WithDefault(local)
	} else {
		f.Policy = f.Policy.WithBucketDefault(local, l.bucketRetention)
	}
	f.Vote, f.Warnings = cmp.Or(f.Policy.Hash(), expiry.NoRules), expiry.Warnings(text)
	return f, nil
}

// checksum changes when the content of the file does.
func (l policyLoader) checksum() string {
	if l.path == "" {
		return ""
	}
	text, err := expiry.ReadFile(l.path)
	return fmt.Sprintf("%x %v", sha256.Sum256(text), err)
}
