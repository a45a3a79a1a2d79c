package policy_test

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/policy"
)

// FuzzFill checks that a valid policy has one stored form, and that it leaves nothing behind for the next one.
func FuzzFill(f *testing.F) {
	f.Add(`{"Stacks":"a*","Default":{"MemoryBytes":9000000,"Pids":5},"Constraints":["node.id == x"]}`, uint32(0), "")
	f.Add(`{"Stacks":"*","Default":{"Pids":5},"Constraints":["node.id==x","node.id!=y"]}`, uint32(5), "node.id==x")
	f.Add(`{"Stacks":"a","Hosts":["*.A.test."],"Ports":["1-2"],"Egress":"10.0.0.0/8, public"}`, uint32(7), "")

	f.Fuzz(func(t *testing.T, text string, pids uint32, constraints string) {
		var given cluster.PolicySpec
		_ = json.Unmarshal([]byte(text), &given)
		p, err := given.Normalized()
		if err != nil {
			return
		}
		if again, err := p.Normalized(); err != nil || !reflect.DeepEqual(again, p) {
			t.Fatalf("%+v became %+v, %v", p, again, err)
		}

		file := swarm.ServiceSpec{Annotations: swarm.Annotations{Labels: map[string]string{"own": "label"}}}
		file.TaskTemplate.Placement = &swarm.Placement{Constraints: strings.Fields(constraints)}
		file.TaskTemplate.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{NanoCPUs: 1, Pids: int64(pids)}}

		for _, next := range []*cluster.PolicySpec{nil, &p, {Default: cluster.Amounts{Pids: 9}, Egress: "none"}} {
			want, _ := json.Marshal(policy.Fill(next, file))
			got, _ := json.Marshal(policy.Fill(next, policy.Fill(&p, file)))
			if string(got) != string(want) {
				t.Errorf("after %+v, %+v gives\n%s, want\n%s", p, next, got, want)
			}
		}
	})
}
