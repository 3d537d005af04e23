// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulegroups

// Hold says how much of a rule is held, because pushed series that it depends on lack samples after an
// outage. It is empty for a rule that is evaluated as usual. The values appear in /api/v1/rules.
type Hold string

const (
	// FullyHeld means that the rule records nothing, and that its alerts keep their state.
	FullyHeld Hold = "full"
	// PartlyHeld means that this applies only to the results that depend on those series.
	PartlyHeld Hold = "partial"
)

// HeldRule identifies the rules of a group that have the same name and expression.
type HeldRule struct{ File, Group, Name, Query string }
