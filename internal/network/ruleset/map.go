package ruleset

import (
	"slices"

	"github.com/google/nftables"
)

// maxElementsPerMessage keeps netlink messages below the kernel's limit of 64 KB.
const maxElementsPerMessage = 1000

// AddMap queues an anonymous set or map with any number of elements. Its ID must be set.
func AddMap(conn *nftables.Conn, m *nftables.Set, elements []nftables.SetElement) error {
	m.Size = uint32(len(elements)) // the library would otherwise declare a size of zero
	if err := conn.AddSet(m, nil); err != nil {
		return err
	}
	return AddElements(conn, m, elements)
}

// AddElements queues the addition of any number of elements to a set or map.
func AddElements(conn *nftables.Conn, m *nftables.Set, elements []nftables.SetElement) error {
	return queueInChunks(conn.SetAddElements, m, elements)
}

// DeleteElements queues the removal of any number of elements from a set or map.
func DeleteElements(conn *nftables.Conn, m *nftables.Set, elements []nftables.SetElement) error {
	return queueInChunks(conn.SetDeleteElements, m, elements)
}

func queueInChunks(
	queue func(*nftables.Set, []nftables.SetElement) error,
	m *nftables.Set,
	elements []nftables.SetElement,
) error {
	named := *m
	named.Anonymous = false // the library refuses anonymous sets; the kernel allows them until a rule binds them
	for part := range slices.Chunk(elements, maxElementsPerMessage) {
		if err := queue(&named, part); err != nil {
			return err
		}
	}
	return nil
}
