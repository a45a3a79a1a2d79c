package builder

import (
	"fmt"
	"strings"

	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/sourcepolicy"
	policy "github.com/moby/buildkit/sourcepolicy/pb"

	"shoal.dev/shoal/internal/engine"
)

var errFetchPastEgress = bypassesEgress("ADD of a URL or a Git repository", "fetch it in a RUN step")

func bypassesEgress(what, advice string) error {
	return fmt.Errorf("%s would bypass the egress list of the stack's policy: %s", what, advice)
}

// enforceEgress keeps an admin's build with an egress list off the host's network, where the list does not apply. An
// operator's build never gets there.
func enforceEgress(request *controlapi.SolveRequest, o *engine.BuildOptions) error {
	switch {
	case o.Capped.Egress == nil, o.Capped.IsFenced:
		return nil
	case o.Network == "host":
		return bypassesEgress("the network host", "use default or none")
	case o.Remote != "" && o.Remote != engine.RemoteSession:
		return bypassesEgress("a context at a URL", "use a folder")
	case o.Args["BUILDKIT_SANDBOX_HOSTNAME"] != nil: // a step's host name selects its list
		return bypassesEgress("the argument BUILDKIT_SANDBOX_HOSTNAME", "remove it")
	}

	matching := func(pattern string) *policy.Selector {
		return &policy.Selector{Identifier: pattern, MatchType: policy.MatchType_REGEX}
	}
	request.SourcePolicy = &policy.Policy{Rules: []*policy.Rule{ // the last match counts
		{Action: policy.PolicyAction_DENY, Selector: matching(`.`)},
		{Action: policy.PolicyAction_ALLOW, Selector: matching(`^(local|docker-image|oci-layout)://`)},
	}}
	return nil
}

// isDeniedSource reports whether the rules of [enforceEgress] have ended a build. The error's type is lost on its way
// from BuildKit's process.
func isDeniedSource(err error) bool {
	return strings.Contains(err.Error(), sourcepolicy.ErrSourceDenied.Error())
}
