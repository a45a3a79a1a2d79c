package hostaddr

import (
	"net/netip"
	"testing"

	"github.com/containerd/errdefs"
)

func TestTheAdvertisedAddressIsChosenOrAskedFor(t *testing.T) {
	c := func(addr, on string) candidate { return candidate{netip.MustParseAddr(addr), on} }
	for _, tc := range []struct {
		name  string
		found []candidate
		want  string
	}{
		{"one", []candidate{c("198.51.100.1", "eth0")}, "198.51.100.1"},
		{"none", nil, "could not find the system's IP address"},
		{"two of one interface", []candidate{c("198.51.100.1", "eth0"), c("198.51.100.2", "eth0")},
			"could not choose an IP address to advertise since this system has multiple addresses " +
				"on interface eth0 (198.51.100.1 and 198.51.100.2)"},
		{"three of two", []candidate{c("198.51.100.1", "eth0"), c("198.51.100.2", "eth0"), c("203.0.113.1", "eth1")},
			"could not choose an IP address to advertise since this system has multiple addresses " +
				"on different interfaces " +
				"(198.51.100.1 on eth0, 198.51.100.2 on eth0 and 203.0.113.1 on eth1)"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			got, err := pickOnlyCandidate(tc.found)
			if err != nil && (err.Error() != tc.want || !errdefs.IsInvalidArgument(err)) ||
				err == nil && got.String() != tc.want {
				t.Errorf("%s, %v; want %s", got, err, tc.want)
			}
		})
	}
}

func TestAddresses(t *testing.T) {
	for _, tc := range []struct{ what, in, want string }{
		{"listen", "", "0.0.0.0:2377"},
		{"listen", "198.18.0.1", "198.18.0.1:2377"},
		{"listen", "198.18.0.1:4000", "198.18.0.1:4000"},
		{"listen", "nosuchif0", "error"},
		{"advertise", "198.18.0.1", "198.18.0.1:2377"},
		{"advertise", "198.18.0.1:4000", "198.18.0.1:4000"},
		{"advertise", "0.0.0.0", "error"},
		{"advertise", "nosuchif0", "error"},
		{"advertise", "lo", "127.0.0.1:2377"},
	} {
		t.Run(tc.what+" "+tc.in, func(t *testing.T) {
			var got string
			var err error
			if tc.what == "listen" {
				got, err = ResolveListen(tc.in)
			} else {
				got, err = ResolveAdvertise(tc.in, "0.0.0.0:2377")
			}

			if (err != nil) != (tc.want == "error") || err == nil && got != tc.want {
				t.Errorf("%q, %v; want %s", got, err, tc.want)
			}
		})
	}

	if got, err := ResolveAdvertise("", "198.18.0.7:2377"); err != nil || got != "198.18.0.7:2377" {
		t.Errorf("the listen address is not advertised: %q, %v", got, err)
	}
}

func TestParseRemote(t *testing.T) {
	for in, want := range map[string]string{
		"[fd00::1]":            "[fd00::1]:2377",
		"fd00::1":              "[fd00::1]:2377",
		"tcp://[fd00::1]:4000": "[fd00::1]:4000",
		"tcp://10.0.0.1":       "10.0.0.1:2377",
		"manager:":             "manager:2377",
		"":                     "",
		"udp://10.0.0.1:2377":  "",
		"10.0.0.1:70000":       "",
	} {
		if got, err := ParseRemote(in); got != want || errdefs.IsInvalidArgument(err) != (want == "") {
			t.Errorf("%q: %q, %v; want %q", in, got, err, want)
		}
	}
}

func TestIsFloating(t *testing.T) {
	for text, want := range map[string]bool{"192.0.2.10/32": true, "192.0.2.10/24": false, "198.51.100.1/32": false} {
		p := netip.MustParsePrefix(text)
		if got := isFloating(p, []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24"), p}); got != want {
			t.Errorf("%s: %t", p, got)
		}
	}
}
