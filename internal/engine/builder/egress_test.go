package builder

import (
	"testing"

	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/buildkit/sourcepolicy"
	policy "github.com/moby/buildkit/sourcepolicy/pb"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/reach"
)

func TestEgressListRefusesTheHostsNetwork(t *testing.T) {
	for _, o := range []engine.BuildOptions{
		{Network: "host"},
		{Remote: "https://git.test/shop.git"},
		{Args: map[string]*string{"BUILDKIT_SANDBOX_HOSTNAME": new("own")}},
	} {
		for _, egress := range []*reach.Egress{nil, {Public: true}} {
			o.Capped = &engine.CappedBuild{Egress: egress}
			if err := enforceEgress(&controlapi.SolveRequest{}, &o); (err != nil) != (egress != nil) {
				t.Errorf("%+v with the egress %s: got %v, want a refusal only with a list", o, egress, err)
			}
		}
	}
}

func TestEgressListRefusesSourcesThatTheNodeFetches(t *testing.T) {
	request, o := &controlapi.SolveRequest{}, &engine.BuildOptions{Capped: &engine.CappedBuild{Egress: &reach.Egress{}}}
	if err := enforceEgress(request, o); err != nil {
		t.Fatal(err)
	}

	rules := sourcepolicy.NewEngine([]*policy.Policy{request.SourcePolicy})
	for source, wantDenied := range map[string]bool{
		"local://context":                    false,
		"docker-image://registry.test/app:1": false,
		"oci-layout://results/base":          false,
		"https://files.test/local://":        true,
		"git://git.test/shop.git":            true,
	} {
		_, err := rules.Evaluate(t.Context(), &pb.SourceOp{Identifier: source})
		if isDenied := err != nil && isDeniedSource(err); isDenied != wantDenied {
			t.Errorf("%s: got %v, want it denied: %t", source, err, wantDenied)
		}
	}
}
