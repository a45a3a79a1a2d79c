package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestTargetsOfSecretVariables(t *testing.T) {
	for _, tc := range []struct{ targets, env, want string }{
		{"env:A env:_b2 A", "AB=1 A", ""},
		{"env:", "", `secret 's0': invalid target "env:"`},
		{"env:2A", "", `invalid target "env:2A"`},
		{"env:A=B", "", `invalid target "env:A=B"`},
		{"env:../A", "", `invalid target "env:../A"`},
		{"env:" + strings.Repeat("A", 256), "", "up to 255"},
		{"env:A env:A", "", "secret references 's0' and 's1' have a conflicting target: 'env:A'"},
		{"env:A", "A=", "secret 's0' and the service's environment both set A"},
	} {
		c := &swarm.ContainerSpec{Env: strings.Fields(tc.env)}
		for i, target := range strings.Fields(tc.targets) {
			file := &swarm.SecretReferenceFileTarget{Name: target}
			ref := &swarm.SecretReference{SecretID: "id", SecretName: fmt.Sprint("s", i), File: file}
			c.Secrets = append(c.Secrets, ref)
		}

		spec := &swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: c}}
		err := validateFileReferences(spec)
		if (err == nil) != (tc.want == "") || !strings.Contains(fmt.Sprint(err), tc.want) {
			t.Errorf("%s: got %v, want %q", tc.targets, err, tc.want)
		}
	}
}

func TestVariableValue(t *testing.T) {
	longest := strings.Repeat("x", maxVariableSize-len("A=\x00"))
	for _, tc := range []struct{ payload, want, wantErr string }{
		{"a", "a", ""},
		{"\n", "", ""},
		{" a\nb\n\n", " a\nb\n", ""},
		{longest + "\n", longest, ""},
		{longest + "x", "", "the limit is 128 KB"},
		{"a\x00", "", "NUL"},
	} {
		got, err := VariableValue("A", []byte(tc.payload))
		isWantedErr := (err == nil) == (tc.wantErr == "") && strings.Contains(fmt.Sprint(err), tc.wantErr)
		if string(got) != tc.want || !isWantedErr {
			t.Errorf("%.20q: got %.20q, %v; want %.20q, %q", tc.payload, got, err, tc.want, tc.wantErr)
		}
	}
}
