// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import "bufio"

// metadataList collects one node's responses to /api/v1/targets/metadata.
type metadataList struct {
	// Limit is the maximum number of entries of all nodes together. If negative, there is no limit.
	Limit int

	batches [][][]byte
	count   int
}

// Add adds the entries in a response, which it keeps referring to. It reports whether more are
// needed to reach the limit.
func (m *metadataList) Add(response []byte) (more bool, err error) {
	var entries [][]byte
	err = scanData(response, func(s *scanner) {
		s.array(func() { entries = append(entries, s.skip()) })
	})
	m.add(entries)
	return m.count != m.Limit, err
}

func (m *metadataList) add(entries [][]byte) {
	if m.Limit >= 0 {
		entries = entries[:min(len(entries), m.Limit-m.count)]
	}
	m.batches = append(m.batches, entries)
	m.count += len(entries)
}

// mergeMetadata concatenates the metadata of at least one node, up to the limit.
func mergeMetadata(nodes []*metadataList) *metadataList {
	all := &metadataList{Limit: nodes[0].Limit}
	for _, node := range nodes {
		for _, entries := range node.batches {
			all.add(entries)
		}
	}
	return all
}

// WriteJSON writes the data field of a response. Flushing w reports any error.
func (m *metadataList) WriteJSON(w *bufio.Writer) {
	list := beginList(w, "[")
	for _, entries := range m.batches {
		for _, entry := range entries {
			list.add(entry)
		}
	}
	list.flush()
	_ = w.WriteByte(']')
}
