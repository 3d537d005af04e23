// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

// Machine is the former name of [Host].
//
// Deprecated: Use Host.
func Machine(address string) string { return Host(address) }

// Who is the former name of [IdentityResponse].
//
// Deprecated: Use IdentityResponse.
type Who = IdentityResponse

// CallWho is the former name of [CallIdentity].
//
// Deprecated: Use CallIdentity.
const CallWho = CallIdentity

// ObstacleTime is the former name of [JoinProblemTTL].
//
// Deprecated: Use JoinProblemTTL.
const ObstacleTime = JoinProblemTTL

// Obstacles is the former name of [JoinProblems].
//
// Deprecated: Use JoinProblems.
type Obstacles = JoinProblems

// Note is the former name of [Obstacles.Record].
//
// Deprecated: Use Record.
func (p *JoinProblems) Note(key, text string) { p.Record(key, text) }
