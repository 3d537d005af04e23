// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

// Loss is the former name of [Marker].
//
// Deprecated: Use Marker.
type Loss = Marker

// Form is the former name of [State.AgreeToBootstrap].
//
// Deprecated: Use AgreeToBootstrap.
func (s *State) Form(group []string) error { return s.AgreeToBootstrap(group) }

// Learn is the former name of [State.SetMinTerm].
//
// Deprecated: Use SetMinTerm.
func (s *State) Learn(minTerm uint64, partner string) { s.SetMinTerm(minTerm, partner) }

// Learnt is the former name of [State.MinTermKnown].
//
// Deprecated: Use MinTermKnown.
func (s *State) Learnt() <-chan struct{} { return s.MinTermKnown() }

// MayStand is the former name of [State.MayCampaign].
//
// Deprecated: Use MayCampaign.
func (s *State) MayStand() bool { return s.MayCampaign() }
