// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

// Hold is the field "held" of a rule in /api/v1/rules. It is empty unless the rule is paused, because
// it reads pushed series during an outage, or waits for a migration.
type Hold string

// FullyHeld means that the rule is not evaluated.
const FullyHeld Hold = "full"

// HeldRule identifies the rules of a group that have the same name and expression.
type HeldRule struct{ File, Group, Name, Query string }
