package store

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// ImageByRef returns the swarm's image that a reference means: by its digest if it is below [cluster.SwarmImageHost],
// else by its tag.
func (s *Snapshot) ImageByRef(ref string) (*cluster.Image, bool) {
	if s.Count(cluster.KindImage) == 0 { // spares most swarms the parsing
		return nil, false
	}

	if id := cluster.SwarmImageID(ref); id != "" {
		return Get[*cluster.Image](s, id)
	}

	claim, ok := Get[*cluster.Claim](s, cluster.ClaimName(cluster.KindImage, cluster.ImageName(ref)))
	if !ok {
		return nil, false
	}
	return Get[*cluster.Image](s, claim.Owner)
}

// ImageUsers returns the sorted names of the services and revisions that use each of the swarm's images, by its ID. It
// reads every service and config, and every task if these leave an image unused.
func (s *Snapshot) ImageUsers() map[string][]string {
	if s.Count(cluster.KindImage) == 0 {
		return nil
	}

	users := map[string][]string{}
	seen := map[[2]string]bool{}
	add := func(id, user string) {
		if seen[[2]string{id, user}] {
			return
		}

		seen[[2]string{id, user}] = true
		if _, ok := Get[*cluster.Image](s, id); ok {
			users[id] = append(users[id], user)
		}
	}

	found := map[string]*cluster.Image{} // by reference, which is slow to parse
	addAll := func(t *swarm.TaskSpec, user string) {
		for ref := range cluster.ImageRefs(t) {
			if _, known := found[ref]; !known {
				found[ref], _ = s.ImageByRef(ref)
			}
			if img := found[ref]; img != nil {
				add(img.ID, user)
			}
		}
	}

	for svc := range List[*cluster.Service](s) {
		addAll(&svc.Spec.TaskTemplate, svc.Spec.Name)
		if svc.PreviousSpec != nil { // also the spec in force during a wait for hooks
			addAll(&svc.PreviousSpec.TaskTemplate, svc.Spec.Name)
		}
	}

	for stack := range List[*cluster.Stack](s) {
		for spec := range stack.SpecsInUse() {
			addAll(&spec.TaskTemplate, cluster.RevisionName(stack.ID, stack.Latest().Number))
		}
	}

	for c := range List[*cluster.Config](s) {
		for id := range c.KeptIDs() {
			add(id, c.Spec.Name)
		}
	}

	if len(users) < s.Count(cluster.KindImage) {
		for t := range List[*cluster.Task](s) {
			if !t.Ended() {
				addAll(&t.Spec, t.ServiceName)
			}
		}
	}

	for _, names := range users {
		slices.Sort(names)
	}
	return users
}

// ReadyHolders returns the IDs of an image's holders that are up, and whose version can give it to others.
func (s *Snapshot) ReadyHolders(img *cluster.Image) []string {
	return slices.DeleteFunc(slices.Clone(img.Holders), func(id string) bool { return !s.isReady(id) })
}

func (s *Snapshot) isReady(nodeID string) bool {
	n, ok := Get[*cluster.Node](s, nodeID)
	return ok && n.Status.State == swarm.NodeStateReady
}

// IsSought reports whether the records know no way to get an image, so that every node is asked for it.
func (s *Snapshot) IsSought(img *cluster.Image) bool {
	lacksSource := func(p cluster.ImagePart) bool { return !s.isReady(p.Node) }
	return !slices.ContainsFunc(img.Holders, s.isReady) && slices.ContainsFunc(img.Parts, lacksSource)
}

// WantedCopies returns how many copies of an image the swarm can have, from 1 to [cluster.ImageCopies].
func (s *Snapshot) WantedCopies(img *cluster.Image) int {
	count := 0
	for n := range List[*cluster.Node](s) {
		if n.CanKeep(img) {
			count++
		}
		if count == cluster.ImageCopies {
			break
		}
	}
	return max(count, 1)
}

// ImageProblem words a lack of copies: what continues a sentence that begins with the image, and why gives the cause
// or the way out. Both are "" if the image has the copies that it could have, and a second unless the swarm has one
// node.
func (s *Snapshot) ImageProblem(img *cluster.Image) (what, why string) {
	var down, fetching []string
	for _, id := range img.Nodes() {
		switch n, ok := Get[*cluster.Node](s, id); {
		case !ok:
		case slices.Contains(img.Holders, id) && !s.isReady(id):
			down = append(down, n.Description.Hostname)
		case !slices.Contains(img.Holders, id) && n.CanKeep(img):
			fetching = append(fetching, n.Description.Hostname)
		}
	}

	slices.Sort(down)
	slices.Sort(fetching)
	copies, wanted := len(s.ReadyHolders(img)), s.WantedCopies(img)
	what = fmt.Sprintf("has %d of %d copies", copies, wanted)
	switch {
	case copies == 1 && wanted == 1 && s.Count(cluster.KindNode) > 1 && s.IsStalled(img):
		return "has only one copy", s.describeObstacles(img)
	case copies >= wanted:
		return "", ""
	case copies == 0 && len(down) > 0:
		return "is only on nodes that are down", "bring back " + strings.Join(down, " or ") + ", or build it again"
	case s.IsSought(img):
		return "is on no node", "load it from a backup, or build it again"
	case len(img.Failures) > 0:
		return what, s.describeObstacles(img)
	case len(fetching) > 0:
		return what, "not yet on " + strings.Join(fetching, ", ")
	case len(down) > 0:
		return what, "waiting for " + strings.Join(down, ", ")
	}

	return what, "the swarm is picking a node"
}

// CurrentImages returns the IDs of the swarm's images from which services make their tasks.
func (s *Snapshot) CurrentImages() map[string]bool {
	ids := map[string]bool{}
	if s.Count(cluster.KindImage) == 0 {
		return ids
	}

	for svc := range List[*cluster.Service](s) {
		for _, template := range svc.Templates() {
			for ref := range cluster.ImageRefs(template) {
				if img, ok := s.ImageByRef(ref); ok {
					ids[img.ID] = true
				}
			}
		}
	}
	return ids
}
