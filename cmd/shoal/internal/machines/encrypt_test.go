package machines

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestSwarmIsEncryptedOnlyWhenAllNodesAre(t *testing.T) {
	for name, e := range map[string]shoalapi.SwarmEncryption{
		"encrypted":          {Encrypts: true},
		"new ones are plain": {},
		"a plain network":    {Encrypts: true, Plain: []string{"app"}},
		"the last step":      {Encrypts: true, Step: cluster.SwitchReplacing},
		"a silent node":      {Encrypts: true, Failures: []string{"node b: no link"}},
	} {
		if got := isEncrypted(&e); got != (name == "encrypted") {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
