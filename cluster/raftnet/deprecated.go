// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"github.com/hashicorp/raft"
)

// EndWith is the former name of [WithShutdownCh].
//
// Deprecated: Use WithShutdownCh.
func EndWith(f raft.Future, dead chan struct{}) raft.Future { return WithShutdownCh(f, dead) }
