// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

// Tell publishes a node attribute.
//
// Deprecated: Use PublishAttribute.
func (n *Node) Tell(name string, value func() any) { n.PublishAttribute(name, value) }

// Show adds a status field.
//
// Deprecated: Use AddStatusField.
func (n *Node) Show(name string, value func() any) { n.AddStatusField(name, value) }
