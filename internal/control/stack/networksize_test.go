package stack_test

import (
	"net/netip"
	"testing"

	"github.com/moby/moby/api/types/network"
)

func TestAStackMustFitItsNetwork(t *testing.T) {
	withStacks(t, func(r stackRig) {
		_, err := r.stacks.SubmitStack(r.Context(), "s", withWebOn("s_front", withReplicas(253)))
		r.wantMention(err, "network s_front has 253 addresses, and its services need 254")
		r.wantMention(err, "a /23")

		// A /29 has five addresses, which are just enough.
		fits := withWebOn("s_front", withReplicas(4))
		fits.Networks[1].IPAM = &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.9.0.0/29")}}}
		r.submitAll(fits)
		r.wantHistory("1=live")

		_, err = r.stacks.SubmitStack(r.Context(), "s", withWebOn("s_front", withReplicas(5)))
		r.wantMention(err, "network s_front has 5 addresses, and its services need 6")
	})
}
