// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package damage injects disk faults under real nodes: it flips a bit in each kind of file, and
// fills file systems. The nodes must recover without operator action. Afterwards, every node must
// have every acknowledged sample and no sample that was never sent, and no log may contain a panic.
//
// The full-disk tests mount small tmpfs file systems, so they require root.
package damage
