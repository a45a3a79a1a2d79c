package doors

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"
)

// UncoveredAdvice follows the sentences of [DescribeUncovered].
const UncoveredAdvice = "If only a wider route is left for such a path, the edge responds with 503 there, until " +
	"a service has a route for the path."

// DescribeUncovered returns a sentence for each guarded path that opens when some services are removed, because its
// requests then go to a wider route of the others.
func DescribeUncovered(removed, others map[string]swarm.ServiceSpec) (sentences []string) {
	for _, o := range FindUncovered(removed, others) {
		sentence := fmt.Sprintf("without %s, %s would serve %s to visitors whom the %s keeps out",
			o.Closed.Owner, o.Door.Owner, o.Closed.Address, o.Check)
		if o.Check.Kind != OriginCheck && !slices.Contains(sentences, sentence) { // that goes with its sign-in
			sentences = append(sentences, sentence)
		}
	}
	return sentences
}
