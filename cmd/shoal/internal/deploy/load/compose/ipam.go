package compose

import (
	"fmt"
	"maps"
	"net/netip"
	"strconv"

	"github.com/moby/moby/api/types/network"
	"go.yaml.in/yaml/v3"
)

// pool is an entry of a network's ipam.config, of which docker/cli knows only the subnet.
type pool struct {
	written map[string]any
	network.IPAMConfig
}

// takePools moves the gateways, ranges and reserved addresses of a file's networks into a.pools.
func (a *adapter) takePools(f map[string]any) {
	for name := range mappingAt(f, "networks") {
		var pools []pool
		hasMore := false
		for i, entry := range mappings(mappingAt(f, "networks", name, "ipam")["config"]) {
			p := pool{written: maps.Clone(entry)}
			check := func(key, example string, err error) {
				if err != nil {
					msg := fmt.Sprintf("networks.%s.ipam: invalid %s: write it like %s", name, key, example)
					at := []string{"networks", name, "ipam", "config", strconv.Itoa(i), key}
					a.record(finding{text: msg, fatal: true}, a.sources, at...)
				}
			}

			if v := entry["gateway"]; v != nil {
				check("gateway", "10.1.0.1", p.Gateway.UnmarshalText([]byte(a.text(v))))
			}
			if v := entry["ip_range"]; v != nil {
				check("ip_range", "10.1.0.128/25", p.IPRange.UnmarshalText([]byte(a.text(v))))
			}

			for host, v := range mappingAt(entry, "aux_addresses") {
				address, err := netip.ParseAddr(a.text(v))
				check("aux_addresses", "{printer: 10.1.0.9}", err)
				if p.AuxAddress == nil {
					p.AuxAddress = map[string]netip.Addr{}
				}

				p.AuxAddress[host] = address
			}

			dropKeys(entry, "gateway", "ip_range")
			if mappingAt(entry, "aux_addresses") != nil { // the loader rejects anything else
				delete(entry, "aux_addresses")
			}

			hasMore = hasMore || len(entry) < len(p.written)
			pools = append(pools, p)
		}

		if hasMore {
			a.pools[name] = pools
		}
	}
}

// applyPools completes the subnets of the named network.
func (a *adapter) applyPools(name string, ipam *network.IPAM) {
	pools := a.pools[name]
	if ipam == nil || len(pools) != len(ipam.Config) {
		return
	}

	for i, p := range pools {
		p.Subnet = ipam.Config[i].Subnet
		ipam.Config[i] = p.IPAMConfig
	}
}

// withPools returns the document to print, with the pools as they are written.
func (a *adapter) withPools(doc any) (any, error) {
	if len(a.pools) == 0 {
		return doc, nil
	}

	root := &yaml.Node{}
	if err := root.Encode(doc); err != nil {
		return nil, err
	}

	for name, pools := range a.pools {
		var written []any
		for _, p := range pools {
			written = append(written, p.written)
		}

		node := root
		for _, key := range []string{"networks", name, "ipam", "config"} {
			_, node = findEntry(node, key)
		}
		if node == nil {
			continue
		}

		if err := node.Encode(written); err != nil {
			return nil, objectError("network", name, err)
		}
	}

	return root, nil
}
