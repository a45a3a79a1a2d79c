package reach

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// PortRange is a range of ports.
type PortRange struct {
	First, Last uint32
	Protocol    string // empty for all
}

// ParsePortRange parses PORT[-PORT][/PROTOCOL].
func ParsePortRange(text string) (r PortRange, ok bool) {
	numbers, protocol, hasProtocol := strings.Cut(strings.ToLower(text), "/")
	if hasProtocol && !slices.Contains([]string{"tcp", "udp", "sctp"}, protocol) {
		return r, false
	}

	from, to, isRange := strings.Cut(numbers, "-")
	if !isRange {
		to = from
	}

	first, errFirst := strconv.ParseUint(from, 10, 16)
	last, errLast := strconv.ParseUint(to, 10, 16)
	if errFirst != nil || errLast != nil || first == 0 || first > last {
		return r, false
	}

	return PortRange{uint32(first), uint32(last), protocol}, true
}

// String returns the range as [ParsePortRange] reads it.
func (r PortRange) String() string {
	text := fmt.Sprint(r.First)
	if r.Last != r.First {
		text += fmt.Sprintf("-%d", r.Last)
	}
	if r.Protocol != "" {
		text += "/" + r.Protocol
	}

	return text
}

// Overlaps reports whether the ranges have a port in common.
func (r PortRange) Overlaps(o PortRange) bool {
	return r.First <= o.Last && o.First <= r.Last && (r.Protocol == "" || o.Protocol == "" || r.Protocol == o.Protocol)
}

// Covers reports whether r has every port of o.
func (r PortRange) Covers(o PortRange) bool {
	return r.First <= o.First && o.Last <= r.Last && (r.Protocol == "" || r.Protocol == o.Protocol)
}
