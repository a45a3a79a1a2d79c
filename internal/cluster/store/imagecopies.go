package store

import (
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

const (
	// maxFailingKeepers ends the replacement of keepers that fail. If so many do, the fault is their source's, and
	// every node of the swarm would be asked in vain.
	maxFailingKeepers = 8
	// maxObstacles is the number of nodes that a message explains.
	maxObstacles = 3
)

// MayAddKeepers reports whether so few of an image's keepers fail that another is worth a try.
func (s *Snapshot) MayAddKeepers(img *cluster.Image) bool {
	failing := 0
	for id := range img.Failures {
		if s.isReady(id) {
			failing++
		}
	}
	return failing < maxFailingKeepers
}

// IsStalled reports whether an image has a source, but no node that can be expected to make another copy.
func (s *Snapshot) IsStalled(img *cluster.Image) bool {
	mayAdd := s.MayAddKeepers(img)
	for n := range List[*cluster.Node](s) {
		isAsked := mayAdd || slices.Contains(img.Keepers, n.ID)
		if isAsked && n.CanKeep(img) && img.Failures[n.ID] == "" && !slices.Contains(img.Holders, n.ID) {
			return false
		}
	}
	return !s.IsSought(img)
}

// describeObstacles returns why nodes have no copy of an image that others can get, those that fail to fetch it first.
// It returns "" if nothing is in their way.
func (s *Snapshot) describeObstacles(img *cluster.Image) string {
	var failing, unfit []string
	ready := s.ReadyHolders(img)
	for n := range List[*cluster.Node](s) {
		switch why := n.WhyCannotKeep(img); {
		case slices.Contains(ready, n.ID):
		case why != "":
			unfit = append(unfit, n.Description.Hostname+" "+why)
		case img.Failures[n.ID] != "":
			failing = append(failing, n.Description.Hostname+" cannot fetch it: "+img.Failures[n.ID])
		}
	}

	slices.Sort(failing)
	slices.Sort(unfit)
	for i := 1; i < len(failing); i++ { // a reason is long, and they often share it
		name, _, _ := strings.Cut(failing[i], " ")
		failing[i] = name + " fails too"
	}

	all := slices.Concat(failing, unfit)
	if len(all) > maxObstacles {
		all = append(all[:maxObstacles], fmt.Sprintf("and %d more", len(all)-maxObstacles))
	}
	return strings.Join(all, "; ")
}
