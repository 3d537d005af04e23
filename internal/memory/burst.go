// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

// BurstAllowance is like Allowance, but includes the guaranteed shares that other consumers are not
// using. Without them, work on a node at its series limit would be confined to its own guaranteed
// share. The owners may claim those shares at any time, so this is only for work that finishes
// within seconds or that is aborted when the heap is Critical.
func (p *Policy) BurstAllowance(c Consumer) int64 {
	u := p.usage()
	return burst(c, p.usable(), u.total()-u[c])
}

// MaxBurstAllowance is to BurstAllowance what MaxAllowance is to Allowance.
func (p *Policy) MaxBurstAllowance(c Consumer) int64 {
	return burst(c, p.usable(), p.usage().retained())
}

func burst(c Consumer, usable, others int64) int64 {
	if usable == Unlimited {
		return Unlimited
	}
	return max(usable-others, fraction(usable, shares[c].guaranteed))
}
