package compose

import (
	"fmt"
	"regexp"
	"strconv"
)

// docker/cli's loader takes time in the square of a port range's size, so it gets long ranges in pieces.

// pieceSize is the number of ports in such a piece.
const pieceSize = 200

// rangeForm matches [FIRST-LAST:]FIRST-LAST[/PROTOCOL].
var rangeForm = regexp.MustCompile(`^(?:(\d{1,5})-(\d{1,5}):)?(\d{1,5})-(\d{1,5})(/\w+)?$`)

// portRange is an entry of ports that maps a range to one of the same size.
type portRange struct {
	published    int // 0 if the swarm picks the ports
	target, size int
	protocol     string // with its slash
}

// parseRange returns the zero value for any other entry, including an invalid one.
func parseRange(entry any) portRange {
	short, _ := entry.(string)
	m := rangeForm.FindStringSubmatch(short)
	if m == nil {
		return portRange{}
	}

	var n [4]int
	for i := range n {
		n[i], _ = strconv.Atoi(m[i+1]) // 0 if it is left out
	}

	const maxPort = 65535
	sizesMatch := m[1] == "" || n[0] > 0 && n[1]-n[0] == n[3]-n[2]
	if !sizesMatch || n[3] < n[2] || max(n[1], n[3]) > maxPort {
		return portRange{}
	}
	return portRange{
		published: n[0],
		target:    n[2],
		size:      n[3] - n[2] + 1,
		protocol:  m[5],
	}
}

// splitRanges returns entries of ports with each long range in pieces.
func splitRanges(entries []any) []any {
	pieces := []any{}
	for _, entry := range entries {
		r := parseRange(entry)
		if r.size <= pieceSize {
			pieces = append(pieces, entry)
			continue
		}

		for first := 0; first < r.size; first += pieceSize {
			last := min(first+pieceSize, r.size) - 1
			piece := fmt.Sprintf("%d-%d%s", r.target+first, r.target+last, r.protocol)
			if r.published > 0 {
				piece = fmt.Sprintf("%d-%d:%s", r.published+first, r.published+last, piece)
			}
			pieces = append(pieces, piece)
		}
	}
	return pieces
}
