package wireguard

import (
	"fmt"
	"hash/fnv"
	"os"
)

// NameFor returns the name of the interface of the daemon that keeps its namespaces in dir. It depends on dir because
// tests run several hosts on one machine.
func NameFor(dir string) string {
	h := fnv.New32a()
	h.Write([]byte(dir)) // a hash.Hash never fails
	return fmt.Sprintf("shoal-%08x", h.Sum32())
}

// RemoveSocket removes the socket of a shoal-wireguard that has ended, and its directory unless others use that.
func (l *Link) RemoveSocket() {
	_ = os.Remove(l.socket()) // there may be none
	_ = os.Remove(socketDir)
}
