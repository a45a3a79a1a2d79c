package ruleset

import (
	"slices"

	"github.com/google/nftables"
)

// maxElementsPerMessage is how many elements go into one message, of which the kernel takes 64 KB.
const maxElementsPerMessage = 1000

// AddMap queues an anonymous set or map with any number of elements. Its ID must be set.
func AddMap(conn *nftables.Conn, m *nftables.Set, elements []nftables.SetElement) error {
	m.Size = uint32(len(elements)) // the library would say that there is no room for any
	if err := conn.AddSet(m, nil); err != nil {
		return err
	}
	return AddElements(conn, m, elements)
}

// AddElements queues any number of elements of a set or map, and DeleteElements their removal.
func AddElements(conn *nftables.Conn, m *nftables.Set, elements []nftables.SetElement) error {
	return queueInChunks(conn.SetAddElements, m, elements)
}

func DeleteElements(conn *nftables.Conn, m *nftables.Set, elements []nftables.SetElement) error {
	return queueInChunks(conn.SetDeleteElements, m, elements)
}

func queueInChunks(queue func(*nftables.Set, []nftables.SetElement) error, m *nftables.Set, elements []nftables.SetElement) error {
	named := *m
	named.Anonymous = false // the library lets nobody add to an anonymous one; the kernel does until a rule has it
	for part := range slices.Chunk(elements, maxElementsPerMessage) {
		if err := queue(&named, part); err != nil {
			return err
		}
	}
	return nil
}
