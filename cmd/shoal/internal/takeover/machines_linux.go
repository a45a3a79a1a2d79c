package takeover

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/network/sockets"
)

const (
	// probeTimeout limits the connection to a port.
	probeTimeout = 2 * time.Second
	// maxProbes limits the connections at a time.
	maxProbes = 128
)

var (
	// copiedKeys lists the keys that are taken from Docker's daemon.json. Those of a row go together or not at all.
	copiedKeys = [][]string{
		{"insecure-registries"}, {"registry-mirrors"}, {"proxies"}, {"log-driver", "log-opts"}, {"dns"}, {"dns-search"},
		{"dns-opts"}, {"init"}, {"default-cgroupns-mode"}, {"default-shm-size"}, {"default-ulimits"},
		{"no-new-privileges"}, {"node-generic-resources"}, {"host-gateway-ip"}, {"host-gateway-ips"},
	}
	gatewayKeys    = []string{"host-gateway-ip", "host-gateway-ips"}
	reloadableKeys = []string{"docker-paths", "firewall", "insecure-registries", "labels", "registry-mirrors"}
)

// registerMachines makes a node's host answer the operations of [fleetMachines].
func registerMachines(h *fleet.Host, m *setup.Machine) {
	opProbe.Handle(h, probe)
	opListGuarded.Handle(h, listGuardedPorts)
	opFreeSocket.Handle(h, func(ctx context.Context, none struct{}) (struct{}, error) {
		return none, m.FreeDockerSocket(ctx)
	})
	opSettings.Handle(h, func(ctx context.Context, r settingsRequest) (settingsResult, error) {
		missing, result, err := findMissingSettings(ctx, h.Docker, m)
		if err != nil || !r.Add || len(result.Added) == 0 {
			return result, err
		}

		return result, m.AddSettings(ctx, missing, result.NeedsRestart && r.MayRestart)
	})
}

func findMissingSettings(
	ctx context.Context,
	docker client.APIClient,
	m *setup.Machine,
) (missing setup.Request, result settingsResult, err error) {
	theirs, err := m.DockerSettings()
	if err != nil {
		return missing, result, err
	}

	info, err := docker.Info(ctx, client.InfoOptions{})
	if err != nil {
		return missing, result, err
	}

	labels := map[string]string{}
	for _, label := range info.Info.Labels { // it has those of flags too
		key, value, _ := strings.Cut(label, "=")
		labels[key] = value
	}

	missing, err = m.SelectMissing(ctx, setup.Request{
		Labels:   labels,
		Settings: map[string]any{"docker-paths": "shoal", "firewall": "manage"},
	})
	if err != nil {
		return missing, result, err
	}

	for _, keys := range copiedKeys {
		wanted := pickKeys(theirs, keys)
		if more, err := m.SelectMissing(ctx, setup.Request{Settings: wanted}); err == nil {
			maps.Copy(missing.Settings, more.Settings)
		}
	}

	result.Added = slices.Collect(maps.Keys(missing.Settings))
	if len(missing.Labels) > 0 {
		result.Added = append(result.Added, "labels")
	}

	slices.Sort(result.Added)
	result.NeedsRestart = slices.ContainsFunc(result.Added, func(key string) bool {
		return !slices.Contains(reloadableKeys, key)
	})

	err = result.addRest(ctx, docker, m, theirs)
	return missing, result, err
}

// addRest notes what differs between the sides even with the added keys.
func (r *settingsResult) addRest(
	ctx context.Context,
	docker client.APIClient,
	m *setup.Machine,
	theirs map[string]json.RawMessage,
) error {
	ours, err := m.Settings()
	if err != nil {
		return err
	}

	flags, err := m.DockerFlags()
	if err != nil {
		return err
	}

	bridges, err := docker.NetworkList(ctx, client.NetworkListOptions{
		Filters: make(client.Filters).Add("driver", driverBridge),
	})
	if err != nil {
		return err
	}

	hasGateway := len(pickKeys(theirs, gatewayKeys))+len(pickKeys(ours, gatewayKeys)) > 0
	var subnets []netip.Prefix
	for _, n := range bridges.Items {
		for _, c := range n.IPAM.Config {
			subnets = append(subnets, c.Subnet)
			if n.Name == network.NetworkBridge && c.Subnet.Addr().Is4() && !hasGateway {
				r.Gateway = cmp.Or(c.Gateway, c.Subnet.Addr().Next()) // a new dockerd does not tell it
				r.GatewayPorts = sockets.ListBoundTo(r.Gateway)
			}
		}
	}

	r.Guarded = doctor.ThisHost().ListDockerOnlyGuards(ctx, subnets)
	r.addDifferences(theirs, ours, flags)
	return nil
}

func listGuardedPorts(ctx context.Context, all []publication) ([]publication, error) {
	isGuarded := doctor.ThisHost().ReadPortGuards(ctx)
	return slices.DeleteFunc(all, func(p publication) bool {
		return !isGuarded(doctor.PublishedPort{Proto: string(p.Protocol), Number: p.Number, Target: p.Target})
	}), nil
}

func pickKeys(settings map[string]json.RawMessage, keys []string) map[string]any {
	picked := map[string]any{}
	for _, key := range keys {
		if value, ok := settings[key]; ok && string(value) != "[]" {
			picked[key] = value
		}
	}

	return picked
}

func probe(ctx context.Context, addrs []string) ([]string, error) {
	var g errgroup.Group
	g.SetLimit(maxProbes)
	for i, addr := range addrs {
		g.Go(func() error {
			if conn, err := (&net.Dialer{Timeout: probeTimeout}).DialContext(ctx, "tcp", addr); err == nil {
				conn.Close()
				addrs[i] = ""
			}

			return nil
		})
	}

	err := g.Wait()
	return slices.DeleteFunc(addrs, func(addr string) bool { return addr == "" }), err
}
