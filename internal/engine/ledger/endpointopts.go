package ledger

import (
	"fmt"
	"regexp"
	"strings"

	"shoal.dev/shoal/internal/engine"
)

// Docker's keys in an endpoint's DriverOpts.
const (
	optionInterface = "com.docker.network.endpoint.ifname"
	optionSysctls   = "com.docker.network.endpoint.sysctls"
)

// validInterface matches interface names that the kernel accepts, which excludes "." and "..".
var validInterface = regexp.MustCompile(`^[^\s/:%.][^\s/:%]{0,14}$`)

// applyEndpointOptions parses the interface name and sysctls in opts into r. It ignores other drivers' options.
func applyEndpointOptions(opts map[string]string, r *engine.EndpointRequest) error {
	if name := opts[optionInterface]; name != "" {
		if !validInterface.MatchString(name) || name == "lo" {
			return fmt.Errorf("invalid interface name: %q", name)
		}

		r.Interface = name
	}

	if opts[optionSysctls] == "" {
		return nil
	}

	r.Sysctls = map[string]string{}
	for s := range strings.SplitSeq(opts[optionSysctls], ",") {
		name, value, ok := strings.Cut(s, "=")
		// For example net.ipv4.conf.IFNAME.log_martians. Clients may lowercase the name.
		f := strings.Split(name, ".")
		perInterface := len(f) == 5 && f[0] == "net" && strings.EqualFold(f[3], "IFNAME") &&
			(f[1] == "ipv4" || f[1] == "ipv6" || f[1] == "mpls")
		if !ok || strings.Contains(name, "/") || !perInterface {
			return fmt.Errorf("unrecognised network interface sysctl '%s'; "+
				"represent 'net.X.Y.ethN.Z=V' as 'net.X.Y.IFNAME.Z=V', 'X' must be 'ipv4', 'ipv6' or 'mpls'", s)
		}

		r.Sysctls[strings.Join([]string{f[0], f[1], f[2], engine.IFNAME, f[4]}, "/")] = value
	}

	return nil
}
