// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package pairs

// Spare is the former name of [StandbySample].
//
// Deprecated: Use StandbySample.
type Spare = StandbySample

// Fills is the former name of [FillsGap].
//
// Deprecated: Use FillsGap.
func Fills(t, every, before, after int64) bool { return FillsGap(t, every, before, after) }

// Known is the former name of [ReplicaInfo].
//
// Deprecated: Use ReplicaInfo.
type Known = ReplicaInfo

// Hear is the former name of [Senders.Observe].
//
// Deprecated: Use Observe.
func (s *Senders) Hear(name string, newest int64) Sender { return s.Observe(name, newest) }

// Note is the former name of [Senders.SetStandby].
//
// Deprecated: Use SetStandby.
func (s *Senders) Note(name string, leftOut bool) { s.SetStandby(name, leftOut) }

// StandsBy is the former name of [Senders.IsStandby].
//
// Deprecated: Use IsStandby.
func (s *Senders) StandsBy(name string) bool { return s.IsStandby(name) }

// Hold is the former name of [Senders.MoveSeries].
//
// Deprecated: Use MoveSeries.
func (s *Senders) Hold(from, to Replica) { s.MoveSeries(from, to) }
