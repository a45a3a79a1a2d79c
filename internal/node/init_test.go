package node

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
)

// Docker's client passes these options on unchecked, so the daemon must reject them.
func TestBadOptionsOfASwarm(t *testing.T) {
	const (
		badListen    = "listen address must be an IP address or network interface (with optional port number)"
		badAdvertise = "advertise address must be a non-zero IP address or network interface (with optional port number)"
		badDataPath  = "data path address must be a non-zero IP address or network interface (without a port number)"
	)

	good := swarm.InitRequest{ListenAddr: "0.0.0.0:2377", AdvertiseAddr: "198.51.100.1"}
	for _, tc := range []struct {
		name   string
		change func(*swarm.InitRequest)
		want   string
	}{
		{"nothing wrong", func(*swarm.InitRequest) {}, ""},
		{"by interface", func(r *swarm.InitRequest) {
			r.ListenAddr, r.AdvertiseAddr, r.DataPathAddr = "lo:2399", "lo", "lo"
		}, ""},
		{"a listen address of no interface", func(r *swarm.InitRequest) {
			r.ListenAddr = "nosuchif0:2377"
		}, badListen + `: "nosuchif0"`},
		{"a listen port", func(r *swarm.InitRequest) { r.ListenAddr = "0.0.0.0:99999" }, badListen},
		{"advertising everything", func(r *swarm.InitRequest) { r.AdvertiseAddr = "0.0.0.0" }, badAdvertise},
		{"advertising a name", func(r *swarm.InitRequest) {
			r.AdvertiseAddr = "host.example"
		}, badAdvertise + `: "host.example"`},
		{"advertising port 0", func(r *swarm.InitRequest) { r.AdvertiseAddr = "198.51.100.1:0" }, badAdvertise},
		{"tunnels of everything", func(r *swarm.InitRequest) { r.DataPathAddr = "0.0.0.0" }, badDataPath},
		{"tunnels with a port", func(r *swarm.InitRequest) { r.DataPathAddr = "198.51.100.1:4789" }, badDataPath},
		{"a tunnel port of the system", func(r *swarm.InitRequest) {
			r.DataPathPort = 53
		}, "Datapath port number is not in valid range (1024-49151) : 53"},
		{"availability", func(r *swarm.InitRequest) { r.Availability = "asleep" }, `invalid Availability: "asleep"`},
		{"subnets too small", func(r *swarm.InitRequest) { r.SubnetSize = 30 }, "subnet size is out of range: 30"},
		{"another authority", func(r *swarm.InitRequest) { r.Spec.CAConfig.ExternalCAs = []*swarm.ExternalCA{{}} },
			"external certificate authorities (--external-ca) are not implemented by Shoal"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := good
			tc.change(&r)
			_, err := (&localNode{}).initState(&r)
			if err == nil {
				_, err = (&localNode{}).initPools(&r)
			}

			if tc.want == "" && err != nil ||
				tc.want != "" && (err == nil || !strings.HasPrefix(err.Error(), tc.want)) {
				t.Errorf("%v, want %q", err, tc.want)
			}

			if tc.want != "" && !errdefs.IsInvalidArgument(err) && !errdefs.IsNotImplemented(err) {
				t.Errorf("the class of %v", err)
			}
		})
	}

	_, _, err := (&localNode{}).newJoinRequest(swarm.JoinRequest{Availability: "asleep"})
	if err == nil || err.Error() != `invalid Availability: "asleep"` {
		t.Errorf("joining: %v", err)
	}
}
