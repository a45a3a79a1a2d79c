package compose

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/control/doors"
)

// DescribeUncoveredPaths returns a sentence for each guarded path that opens when some of the services are removed,
// because its requests then go to a wider route.
func DescribeUncoveredPaths(services []swarm.Service, isRemoved func(swarm.Service) bool) (sentences []string) {
	removed, others := map[string]swarm.ServiceSpec{}, map[string]swarm.ServiceSpec{}
	for _, s := range services {
		if isRemoved(s) {
			removed[s.Spec.Name] = s.Spec
		} else {
			others[s.Spec.Name] = s.Spec
		}
	}

	for _, o := range doors.FindUncovered(removed, others) {
		sentence := fmt.Sprintf("without %s, %s would serve %s to visitors whom the %s keeps out",
			o.Closed.Owner, o.Door.Owner, o.Closed.Address, o.Check)
		if o.Check.Kind != doors.OriginCheck && !slices.Contains(sentences, sentence) { // that goes with its sign-in
			sentences = append(sentences, sentence)
		}
	}
	return sentences
}
