package cluster

import (
	"maps"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func exposedSpec() *swarm.ServiceSpec {
	spec := listedSpec("publish.from.80=private publish.address=127.0.0.1 publish.masquerade=true balancer=false "+
		"egress=none http=shop.test edge=true http.log=all sticky=true", 80, 443)
	spec.Labels["Traefik.Enable"], spec.Labels["traefik.http.routers.r.rule"] = "true", "Host(`a.test`)"
	spec.Labels["owner"] = "ann"
	return &spec
}

// A rollout that 0.5.0 has begun holds this digest. Another value would end it as changed by another command.
func TestDigestIsThatOfEarlierVersions(t *testing.T) {
	if got, want := ExposureOf(exposedSpec()).Digest(), "00609b106cf4537f2afc19622bc64453"; got != want {
		t.Errorf("got the digest %s, want %s", got, want)
	}
}

func TestExposureReplacesOnlyTheChosenParts(t *testing.T) {
	for part, label := range map[ExposurePart][]string{
		PartPorts:         nil,
		PartBindAddresses: {"shoal.publish.address"},
		PartAllowlists:    {"shoal.publish.from.80"},
		PartPortLimits:    {"shoal.balancer"},
		PartPortOptions:   {"shoal.publish.masquerade"},
		PartRoutes:        {"shoal.http", "traefik.http.routers.r.rule"},
		PartRouteSwitches: {"shoal.edge", "Traefik.Enable"},
		PartEgress:        {"shoal.egress"},
	} {
		full, added, removed := exposedSpec(), &swarm.ServiceSpec{}, exposedSpec()
		ExposureOf(full).ApplyTo(added, part)
		Exposure{}.ApplyTo(removed, part)

		wantAdded, wantLeft := map[string]string{}, maps.Clone(full.Labels)
		for _, key := range label {
			wantAdded[key] = full.Labels[key]
			delete(wantLeft, key)
		}
		if !maps.Equal(added.Labels, wantAdded) || !maps.Equal(removed.Labels, wantLeft) {
			t.Errorf("part %08b: got %v and left %v, want %v and %v", part, added.Labels, removed.Labels, wantAdded, wantLeft)
		}
		if hasMoved := len(PortsOf(added)) == 2 && len(PortsOf(removed)) == 0; hasMoved != (part == PartPorts) {
			t.Errorf("part %08b: got the ports %v and left %v", part, PortsOf(added), PortsOf(removed))
		}
	}
}
