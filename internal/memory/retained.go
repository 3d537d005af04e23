// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

// OverdraftAllowance is like Allowance for retained data, but exceeds the pool by overdraftShare. It
// is for data that a node needs in order to keep scraping series that it has already accepted: the
// scrape caches after a failover, and the local store of island mode. New series are rejected for as
// long as the pool is overdrawn, and samples and work have less than their guaranteed shares.
func (p *Policy) OverdraftAllowance(c Consumer) int64 {
	usable := p.usable()
	if usable == Unlimited {
		return Unlimited
	}
	return p.usage().allowance(c, fraction(usable, 1+overdraftShare))
}

// DiscardableAllowance returns the total bytes of retained data that may be held only to save CPU
// time. held is the current total, which its consumer must also report. The allowance shrinks to
// zero well before the pool is full, so that such data never displaces series.
func (p *Policy) DiscardableAllowance(held int64) int64 {
	usable := p.usable()
	if usable == Unlimited {
		return Unlimited
	}
	pool := fraction(usable, retainedShare)
	return max(0, min(fraction(pool, discardableShare), fraction(pool, discardThreshold)-p.usage().retained()+held))
}
