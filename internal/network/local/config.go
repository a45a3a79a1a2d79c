package local

import (
	"fmt"
	"maps"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
)

// parseConfigOnly validates a request for a --config-only network, which reserves neither subnets nor an interface.
func parseConfigOnly(id string, r network.CreateRequest, now time.Time) (Network, error) {
	if r.Internal || r.Attachable || r.Ingress || r.Scope != "" {
		return Network{}, forbidden(
			"configuration network can only contain network specific fields. " +
				"Network operator fields like [ ingress | internal | attachable | scope ] are not supported.")
	}

	r.Driver = "" // the client sends "bridge", but the real driver is chosen with --config-from
	n, err := parseRequest(id, r, now)
	n.Driver, n.ConfigOnly = "null", true
	n.IPAM.Config = nil
	if r.IPAM != nil {
		n.IPAM.Config = r.IPAM.Config
	}

	return n, err
}

// resolveConfigFrom returns r with the settings of its --config-from network filled in.
func (reg *Registry) resolveConfigFrom(r network.CreateRequest) (network.CreateRequest, error) {
	if r.ConfigFrom == nil || r.ConfigFrom.Network == "" {
		return r, nil
	}
	if r.ConfigOnly {
		return r, forbidden("a configuration network cannot depend on another configuration network")
	}

	isSetTo := func(b *bool, v bool) bool { return b != nil && *b == v }
	ipam := r.IPAM
	customIPAM := ipam != nil &&
		(len(ipam.Config) > 0 || len(ipam.Options) > 0 || ipam.Driver != "" && ipam.Driver != "default")
	if isSetTo(r.EnableIPv4, false) || isSetTo(r.EnableIPv6, true) || len(r.Options) > 0 || customIPAM {
		return r, forbidden(
			"user specified configurations are not supported if the network depends on a configuration network")
	}

	e := reg.byName(r.ConfigFrom.Network)
	if e == nil || !e.ConfigOnly {
		return r, errdefs.ErrNotFound.WithMessage(fmt.Sprintf(
			"configuration network %q not found", r.ConfigFrom.Network))
	}

	r.EnableIPv4 = &e.EnableIPv4
	r.EnableIPv6 = &e.EnableIPv6
	r.IPAM = &e.IPAM
	r.Options = e.Options
	labels := maps.Clone(e.Labels)
	maps.Copy(labels, r.Labels)
	r.Labels = labels
	return r, nil
}
