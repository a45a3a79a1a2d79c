package imageshare

import (
	"cmp"
	"slices"
	"time"

	"shoal.dev/shoal/internal/lib/order"
)

const (
	// maxSources is the number of sources that a node is told of.
	maxSources = 3
	// maxReaders is the number of nodes that a source is given at a time, not counting those for which it is a spare.
	maxReaders = 4
)

// line holds the nodes that have one image or are fetching it, the latter in the order in which they asked. It reads
// no clock and does no I/O.
type line struct {
	members map[string]*member // by node ID
	joined  int                // counts the positions given out
	usedAt  time.Time          // set by the [Leader]
}

// place describes a node as far as the choice of sources depends on it.
type place struct {
	nodeID string
	zone   string
	// platform is the part of the image that the node has or wants, or "" for all.
	platform string
}

type member struct {
	place
	position int
	fetches  int       // that are running; 0 means that the node has the image
	readers  int       // the members that have this one in sources
	sources  []*member // without the spares
}

// choice is a source for a node.
type choice struct {
	nodeID   string
	fetching bool
	spare    bool
}

func newLine() *line { return &line{members: map[string]*member{}} }

// addHolder notes a node that is said to have the image. What the node has said itself counts more.
func (l *line) addHolder(p place) {
	m := l.members[p.nodeID]
	switch {
	case m == nil:
		l.joined++
		l.members[p.nodeID] = &member{place: p, position: l.joined}
	case p.platform == "" && m.fetches == 0:
		m.platform = ""
	}
}

// join notes that a node begins a fetch. It goes to the end of the line, unless it is in another fetch of the image.
func (l *line) join(p place) {
	l.addHolder(p)

	m := l.members[p.nodeID]
	if m.fetches == 0 {
		l.joined++
		m.position = l.joined
	}

	m.fetches++
}

// choose returns sources for a node that has joined and wants platform, the best first. It skips the nodes in without,
// and ranks those in avoid last.
func (l *line) choose(nodeID, platform string, without, avoid []string) []choice {
	asker := l.members[nodeID]
	if asker == nil {
		return nil
	}

	asker.releaseSources()

	var candidates []*member
	for _, m := range l.members {
		fits := m.platform == "" || m.platform == platform
		isSafe := m.fetches == 0 || m.position < asker.position
		if m != asker && fits && isSafe && !slices.Contains(without, m.nodeID) {
			candidates = append(candidates, m)
		}
	}

	var choices []choice
	for len(choices) < maxSources && len(candidates) > 0 {
		m := slices.MinFunc(candidates, func(a, b *member) int { return compareSources(asker, a, b, avoid) })
		candidates = slices.DeleteFunc(candidates, func(other *member) bool { return other == m })

		// Reading from several that are still fetching would make the tree a chain.
		isEqual := m.fetches == 0 && m.readers < maxReaders && !slices.Contains(avoid, m.nodeID)
		spare := len(choices) > 0 && (!isEqual || m.zone != asker.sources[0].zone)
		if !spare {
			m.readers++
			asker.sources = append(asker.sources, m)
		}

		choices = append(choices, choice{m.nodeID, m.fetches > 0, spare})
	}

	return choices
}

// compareSources orders two sources for asker, the better first.
func compareSources(asker, a, b *member, avoid []string) int {
	rank := cmp.Or(
		order.FalseFirst(slices.Contains(avoid, a.nodeID), slices.Contains(avoid, b.nodeID)),
		order.FalseFirst(a.readers >= maxReaders, b.readers >= maxReaders),
		order.FalseFirst(a.zone != asker.zone, b.zone != asker.zone),
		order.FalseFirst(a.fetches > 0, b.fetches > 0),
	)
	if rank == 0 && a.fetches == 0 {
		rank = cmp.Compare(a.readers, b.readers)
	}

	return cmp.Or(rank, cmp.Compare(a.position, b.position))
}

// end notes that a fetch of the node has ended, with the image or without.
func (l *line) end(nodeID string, ok bool) {
	m := l.members[nodeID]
	switch {
	case m == nil || m.fetches == 0:
	case m.fetches > 1:
		m.fetches--
	case ok:
		m.fetches = 0
		m.releaseSources()
	default:
		l.remove(nodeID)
	}
}

// complete notes that a node has the image, although it may not have said so.
func (l *line) complete(nodeID string) {
	if m := l.members[nodeID]; m != nil {
		m.fetches = 0
		m.releaseSources()
	}
}

// remove takes out a node that lacks the image, or does not answer.
func (l *line) remove(nodeID string) {
	l.complete(nodeID)
	delete(l.members, nodeID)
}

func (m *member) releaseSources() {
	for _, source := range m.sources {
		source.readers--
	}
	m.sources = nil
}
