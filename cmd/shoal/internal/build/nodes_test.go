package build

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// parseNodes reads nodes from lines such as "a manager arm64, b down". They are named by their first word.
func parseNodes(text string) (nodes []swarm.Node) {
	for line := range strings.SplitSeq(text, ",") {
		words := strings.Fields(line)
		n := swarm.Node{ID: words[0], Status: swarm.NodeStatus{State: swarm.NodeStateReady}}
		n.Description.Platform = swarm.Platform{OS: "linux", Architecture: "x86_64"}
		n.Spec.Role = swarm.NodeRoleWorker
		for _, word := range words[1:] {
			switch word {
			case "manager", "leader":
				n.Spec.Role, n.ManagerStatus = swarm.NodeRoleManager, &swarm.ManagerStatus{Leader: word == "leader"}
			case "down":
				n.Status.State = swarm.NodeStateDown
			case "big":
				n.Description.Resources.MemoryBytes = 1
			case "true", "false":
				n.Spec.Labels = map[string]string{cluster.LabelBuilder: word}
			default:
				n.Description.Platform.Architecture = word
			}
		}

		nodes = append(nodes, n)
	}

	return nodes
}

func TestRankBuilders(t *testing.T) {
	for nodes, want := range map[string]string{
		"a leader, b":                                   "a",
		"a leader big, b manager, c manager big":        "c b a",
		"a leader, b manager big, last manager":         "last b a",
		"a leader, b manager, c true":                   "c b a",
		"a leader, b true down":                         "a",
		"a leader, b manager false":                     "a",
		"a leader aarch64, b, c big":                    "c b",
		"a leader aarch64, b manager down, c":           "no node that may build for linux/amd64 is up",
		"a leader false, b":                             "no node that may build for linux/amd64 is up",
		"a leader aarch64, b armv7l, c manager aarch64": "no node can build for linux/amd64, since the swarm has only",
	} {
		builders, err := rankBuilders(parseNodes(nodes), "linux/amd64", "last")
		var names []string
		for _, n := range builders {
			names = append(names, n.ID)
		}

		if got := strings.Join(names, " "); got != want && (err == nil || !strings.HasPrefix(fmt.Sprint(err), want)) {
			t.Errorf("%s: got %q, %v; want %s", nodes, got, err, want)
		}
	}
}

func TestAllowedPlatforms(t *testing.T) {
	nodes := parseNodes("a leader, b aarch64, c armv7l down")
	for constraint, want := range map[string][]string{
		"node.id!=x":        {"linux/amd64", "linux/arm64"},
		"node.role==worker": {"linux/arm64"},
		"node.id==c":        {"linux/arm"},
		"node.id==x":        {"linux/amd64", "linux/arm64"},
	} {
		got := allowedPlatforms(nodes, &swarm.Placement{Constraints: []string{constraint}})
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", constraint, got, want)
		}
	}
}
