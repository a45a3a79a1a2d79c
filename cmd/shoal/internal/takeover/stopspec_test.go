package takeover

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

func parse[T any](t *testing.T, text string) (value T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		t.Fatal(err)
	}

	return value
}

func format(value any) string {
	text, _ := json.Marshal(value)
	return string(text)
}

func TestAStopIsReversed(t *testing.T) {
	const rest = `"Labels": {"shoal.autoscale.max": "5"}, "EndpointSpec": {"Ports": [{"PublishedPort": 80}]},
		"TaskTemplate": {"Placement": {"Constraints": ["node.id!=own"]}}}`
	modes := []string{`{"Replicated": {"Replicas": 3}}`, `{"Replicated": {"Replicas": 0}}`, `{"Global": {}}`}
	for _, mode := range modes {
		for _, side := range sides {
			spec := parse[swarm.ServiceSpec](t, `{"Mode": `+mode+`, `+rest)
			want := format(spec)
			for range 2 { // a move may turn around before it is settled
				if !stopSpec(&spec, side) || stopSpec(&spec, side) || !isStopped(&spec) {
					t.Errorf("got %s, want it stopped by the first call alone", format(spec))
				}
				if hasPorts := len(listPorts(&spec)) > 0; hasPorts != (side == fleet.Docker) {
					t.Errorf("stopped in %s, it has the ports %v", side, listPorts(&spec))
				}

				startSpec(&spec, []string{"node.id!=own", "node.id!=pin"})
				startSpec(&spec, []string{"node.id!=own", "node.id!=pin"})
				if got := format(listConstraints(&spec)); got != `["node.id!=own","node.id!=pin"]` {
					t.Errorf("started, it has the constraints %s, want its own and the pin", got)
				}
			}

			if settleSpec(&spec); format(spec) != want {
				t.Errorf("in %s, got %s, want %s", side, format(spec), want)
			}
		}
	}
}

func TestReplicasComeBackOneByOne(t *testing.T) {
	spec := parse[swarm.ServiceSpec](t, `{"Mode": {"Replicated": {"Replicas": 4}}}`)
	slots, nodes := []string{"b", "c", "a"}, []string{"a", "b", "c"}
	grow := func() string {
		growSpec(&spec, 3, func(replicas uint64) []string { return pinTo("k", slots[:replicas], nodes) })
		return fmt.Sprint(countReplicas(&spec), listConstraints(&spec))
	}

	stopSpec(&spec, fleet.Docker)
	grow()
	stopSpec(&spec, fleet.Docker) // the undo turns around, and is tried again

	var got []string
	for isGrowing(&spec) {
		got = append(got, grow())
	}

	if want := []string{"1 [k==b]", "2 [k!=a]", "4 []"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestCanSteer(t *testing.T) {
	for slots, want := range map[string]bool{"": true, "b a c": true, "a a b": true, "a b a": false, "a b b": false} {
		if got := canSteer(strings.Fields(slots)); got != want {
			t.Errorf("%q: got %t, want %t", slots, got, want)
		}
	}
}

func TestPinTo(t *testing.T) {
	for want, chosen := range map[string][]string{
		`["k==a"]`: {"a"},
		`["k!=b"]`: {"a", "c"},
		`null`:     {"a", "b", "c"},
	} {
		if got := format(pinTo("k", chosen, []string{"a", "b", "c"})); got != want {
			t.Errorf("%v: got %s, want %s", chosen, got, want)
		}
	}
}
