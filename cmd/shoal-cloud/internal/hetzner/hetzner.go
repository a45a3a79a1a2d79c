// Package hetzner implements [cloud.Provider] for a project of Hetzner Cloud.
//
// A swarm is a floating IP and the servers that have the same random ID as a label. The floating IP is created first
// and deleted last. Names are unique in a project, so a repeated request cannot buy anything twice.
package hetzner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/internal/lib/release"
)

// The labels of a swarm's resources, besides those of package cloud.
const (
	labelSwarm   = "shoal-swarm"
	labelID      = "shoal-id"
	labelPurpose = "shoal-purpose"
	labelRole    = "shoal-role"
	// labelRemoving is on the floating IP once a removal has begun.
	labelRemoving = "shoal-removing"
)

const (
	// The variables of Hetzner's own CLI.
	envToken    = "HCLOUD_TOKEN"
	envEndpoint = "HCLOUD_ENDPOINT"

	requestTimeout = time.Minute
	waitTimeout    = 15 * time.Minute
	// maxRetries lets a request outlast the rate limit, which admits one more request each second.
	maxRetries = 8
	// pageSize is the most that the API allows.
	pageSize = 50
)

// Provider acts in the project of one API token.
type Provider struct {
	api      *hcloud.Client
	maxPause time.Duration
	pricing  *hcloud.Pricing // nil until it is needed
}

// Open reads the token from the environment. A nil client stands for the default.
func Open(client *http.Client, maxPause time.Duration) (cloud.Provider, error) {
	token := strings.TrimSpace(os.Getenv(envToken))
	if token == "" {
		return nil, errors.New("set " + envToken + " to an API token of your Hetzner project that may read and write")
	}

	backoff := func(retries int) time.Duration { return min(maxPause*time.Duration(retries+1)/8, maxPause) }
	return &Provider{maxPause: maxPause, api: hcloud.NewClient(
		hcloud.WithToken(token),
		hcloud.WithEndpoint(cmp.Or(os.Getenv(envEndpoint), hcloud.Endpoint)),
		hcloud.WithApplication("shoal", release.Version()),
		hcloud.WithHTTPClient(cmp.Or(client, &http.Client{Timeout: requestTimeout})),
		hcloud.WithPollOpts(hcloud.PollOpts{BackoffFunc: backoff}),
		hcloud.WithRetryOpts(hcloud.RetryOpts{BackoffFunc: backoff, MaxRetries: maxRetries}),
	)}, nil
}

// project is what the project has of one swarm.
type project struct {
	name string
	// labels holds those that all of the swarm's resources share. It is nil if there are no resources.
	labels  map[string]string
	address *hcloud.FloatingIP
	servers []*hcloud.Server // oldest first
	keys    []*hcloud.SSHKey
}

// maxListRestarts bounds how often [Provider.listServers] starts over.
const maxListRestarts = 5

// listServers reads all pages. A server whose deletion ends meanwhile shifts the later pages, which would hide another
// server. So it starts over if the total changes.
func (p *Provider) listServers(ctx context.Context, selected hcloud.ListOpts) (servers []*hcloud.Server, err error) {
	total, restarts := 0, 0
	for selected.Page = 1; selected.Page > 0; {
		page, response, err := p.api.Server.List(ctx, hcloud.ServerListOpts{ListOpts: selected})
		if err != nil || response.Meta.Pagination == nil {
			return page, err
		}

		switch paging := response.Meta.Pagination; {
		case selected.Page == 1 || paging.TotalEntries == total:
			servers, total, selected.Page = append(servers, page...), paging.TotalEntries, paging.NextPage
		case restarts == maxListRestarts:
			return nil, errors.New("the list of servers keeps changing while it is read")
		default:
			servers, selected.Page = nil, 1
			restarts++
		}
	}
	return servers, nil
}

// read lists a swarm's resources.
func (p *Provider) read(ctx context.Context, name string) (*project, error) {
	selected := hcloud.ListOpts{LabelSelector: labelSwarm + "=" + name, PerPage: pageSize}
	addresses, err := p.api.FloatingIP.AllWithOpts(ctx, hcloud.FloatingIPListOpts{ListOpts: selected})
	if hcloud.IsError(err, hcloud.ErrorCodeUnauthorized) {
		return nil, fmt.Errorf("the token in %s is not valid: %w", envToken, err)
	}
	if err != nil {
		return nil, err
	}

	servers, err := p.listServers(ctx, selected)
	if err != nil {
		return nil, err
	}

	keys, err := p.api.SSHKey.AllWithOpts(ctx, hcloud.SSHKeyListOpts{ListOpts: selected})
	if err != nil {
		return nil, err
	}

	// The first resource with an ID decides. A server does if the user has deleted the floating IP.
	pr := &project{name: name}
	slices.SortFunc(servers, func(a, b *hcloud.Server) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.ID, b.ID))
	})
	for _, a := range addresses {
		if pr.claim(a.Labels) && pr.address == nil {
			pr.address = a
		}
	}

	pr.servers = slices.DeleteFunc(servers, func(s *hcloud.Server) bool { return !pr.claim(s.Labels) })
	pr.keys = slices.DeleteFunc(keys, func(k *hcloud.SSHKey) bool { return !pr.claim(k.Labels) })
	return pr, nil
}

// claim reports whether a resource with these labels is the swarm's.
func (pr *project) claim(labels map[string]string) bool {
	if labels[labelID] == "" {
		return false
	}
	if pr.labels == nil {
		pr.labels = map[string]string{labelSwarm: pr.name, labelID: labels[labelID], labelPurpose: labels[labelPurpose]}
	}
	return labels[labelID] == pr.labels[labelID]
}

// inventory describes the swarm without its prices.
func (pr *project) inventory() cloud.Inventory {
	inv := cloud.Inventory{Exists: pr.labels != nil, Purpose: cloud.Purpose(pr.labels[labelPurpose])}
	for _, s := range pr.servers {
		inv.Servers = append(inv.Servers, convertServer(s))
		inv.Location = s.Location.Name
	}

	if a := pr.address; a != nil {
		inv.Address, inv.Location, inv.HasFloatingIP = a.IP.String(), a.HomeLocation.Name, true
		inv.IsBeingRemoved = a.Labels[labelRemoving] != ""
		if a.Server != nil {
			inv.AddressHolder = strconv.FormatInt(a.Server.ID, 10)
		}
	}
	return inv
}

func convertServer(s *hcloud.Server) cloud.Server {
	state := cloud.Off
	switch s.Status {
	case hcloud.ServerStatusInitializing, hcloud.ServerStatusStarting:
		state = cloud.Starting
	case hcloud.ServerStatusRunning, hcloud.ServerStatusMigrating:
		state = cloud.Running
	case hcloud.ServerStatusDeleting:
		state = cloud.Deleting
	}

	server := cloud.Server{
		ID:      strconv.FormatInt(s.ID, 10),
		Name:    s.Name,
		Role:    cloud.Worker,
		Type:    s.ServerType.Name,
		Arch:    goArch(s.ServerType.Architecture),
		Zone:    s.Location.Name,
		State:   state,
		User:    "root",
		Created: s.Created,
		Labels:  maps.Clone(s.Labels),
	}
	if s.Labels[labelRole] == string(cloud.Manager) {
		server.Role = cloud.Manager
	}
	if !s.PublicNet.IPv4.IsUnspecified() {
		server.Address = s.PublicNet.IPv4.IP.String()
	}
	return server
}

func goArch(a hcloud.Architecture) string {
	if a == hcloud.ArchitectureARM {
		return "arm64"
	}
	return "amd64"
}

// Inspect implements [cloud.Provider].
func (p *Provider) Inspect(ctx context.Context, name string) (cloud.Inventory, error) {
	pr, err := p.read(ctx, name)
	if err != nil {
		return cloud.Inventory{}, err
	}

	inv := pr.inventory()
	if err := p.loadPricing(ctx); err != nil {
		return inv, err
	}

	inv.Currency = p.pricing.Currency
	for i, s := range pr.servers {
		inv.Servers[i].Monthly = p.priceServer(s.ServerType, s.Location.Name)
	}

	if pr.address != nil {
		address := cloud.Resource{Description: "the floating IP " + inv.Address, Monthly: p.priceAddress(inv.Location)}
		inv.Others = append(inv.Others, address)
	}
	for _, k := range pr.keys {
		inv.Others = append(inv.Others, cloud.Resource{Description: "the SSH key " + k.Name})
	}
	return inv, nil
}

// FetchHostKeys implements [cloud.Provider]. Hetzner does not know the keys, so the server's labels hold them.
func (*Provider) FetchHostKeys(_ context.Context, server cloud.Server) ([]string, error) {
	return cloud.DecodeHostKeys(server.Labels), nil
}

// RecordSize implements [cloud.Provider]. Hetzner keeps no numbers.
func (*Provider) RecordSize(context.Context, string, cloud.Size) error { return nil }

// getServer returns nil if the server does not exist.
func (p *Provider) getServer(ctx context.Context, server cloud.Server) (*hcloud.Server, error) {
	id, err := strconv.ParseInt(server.ID, 10, 64)
	if err != nil {
		return nil, err
	}

	found, _, err := p.api.Server.GetByID(ctx, id)
	return found, err
}

// SetLabel implements [cloud.Provider].
func (p *Provider) SetLabel(ctx context.Context, server cloud.Server, key, value string) error {
	found, err := p.getServer(ctx, server)
	if err != nil {
		return err
	}
	if found == nil {
		return fmt.Errorf("server %s no longer exists", server.Name)
	}

	// An update replaces all labels.
	found.Labels[key] = value
	if value == "" {
		delete(found.Labels, key)
	}

	_, _, err = p.api.Server.Update(ctx, found, hcloud.ServerUpdateOpts{Labels: found.Labels})
	return err
}

// AssignAddress implements [cloud.Provider].
func (p *Provider) AssignAddress(ctx context.Context, name string, server cloud.Server) error {
	pr, err := p.read(ctx, name)
	if err != nil {
		return err
	}

	i := slices.IndexFunc(pr.servers, func(s *hcloud.Server) bool { return s.Name == server.Name })
	if pr.address == nil || i < 0 {
		return fmt.Errorf("the floating IP or the server %s no longer exists", server.Name)
	}

	return p.act(ctx, "the floating IP", func() (*hcloud.Action, error) {
		action, _, err := p.api.FloatingIP.Assign(ctx, pr.address, pr.servers[i])
		return action, err
	})
}

// act starts an action as soon as no other action locks its resource, and waits for its end.
func (p *Provider) act(ctx context.Context, resource string, start func() (*hcloud.Action, error)) error {
	var action *hcloud.Action
	err := p.await(ctx, resource+" to be unlocked", func() (done bool, err error) {
		action, err = start()
		if hcloud.IsError(err, hcloud.ErrorCodeLocked) {
			return false, nil
		}
		return true, err
	})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	return p.api.Action.WaitFor(ctx, action)
}

func (p *Provider) await(ctx context.Context, what string, check func() (bool, error)) error {
	return cloud.Await(ctx, p.maxPause, waitTimeout, what, check)
}
