package stack_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestAReleaseThatChangesNetworksIsNotPromisedZeroDowntime(t *testing.T) {
	// The networks are given for db and for web, which depends on db, with a letter for each network.
	plan := func(r stackRig, networks string) *shoalapi.Submitted {
		ofDB, ofWeb, _ := strings.Cut(networks, " ")
		s := stackOf(
			pinnedPart("db", 1, onNetworks(ofDB)),
			pinnedPart("web", 1, onNetworks(ofWeb), serving(80), dependingOn("db")))
		for _, name := range []string{"s_a", "s_b"} {
			s.Networks = append(s.Networks, network.CreateRequest{Name: name, Driver: "overlay", Labels: inStack("s")})
		}
		return r.submitAll(s)
	}

	const moved = "moved-network [s_db] [zero-downtime]"
	for name, c := range map[string]struct{ before, after, want string }{
		"both move":                   {"a a", "b b", moved},
		"the caller joins too late":   {"a a", "b ab", moved},
		"the remedy's first release":  {"a a", "ab ab", ""},
		"the remedy's second release": {"ab ab", "b b", ""},
		"the caller moves second":     {"a a", "ab b", ""},
		"they are separated":          {"a a", "b a", ""},
		"they meet":                   {"b a", "b b", ""},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.wantLimitations(plan(r, c.before), "")
				r.answerForAll()
				r.wantLimitations(plan(r, c.after), c.want)
			})
		})
	}
}

func onNetworks(letters string) specOption {
	return func(s *swarm.ServiceSpec) {
		for _, letter := range letters {
			attachment := swarm.NetworkAttachmentConfig{Target: "s_" + string(letter)}
			s.TaskTemplate.Networks = append(s.TaskTemplate.Networks, attachment)
		}
	}
}
