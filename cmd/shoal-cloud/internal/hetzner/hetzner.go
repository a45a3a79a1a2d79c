// Package hetzner implements [cloud.Provider] for a project of Hetzner Cloud.
//
// A swarm is a floating IP and the servers that have the same random ID as a label. The floating IP is bought first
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
	// labelServed is on the floating IP once the swarm has been complete.
	labelServed = "shoal-served"
	// labelLocked tells Shoal's deletion protection from protection that the user has turned on.
	labelLocked = "shoal-locked"
	// labelLost is on a server that a restore has left behind.
	labelLost = "shoal-lost"
)

// Error codes for which the SDK has no constant.
const (
	codeReadOnly         hcloud.ErrorCode = "token_readonly"
	codeAssigned         hcloud.ErrorCode = "floating_ip_assigned"
	codeMustBeUnassigned hcloud.ErrorCode = "must_be_unassigned"
	codeGroupIsFull      hcloud.ErrorCode = "placement_group_member_limit_reached"
)

const (
	// The variables of Hetzner's own CLI.
	envToken    = "HCLOUD_TOKEN"
	envEndpoint = "HCLOUD_ENDPOINT"

	requestTimeout = time.Minute
	waitTimeout    = 15 * time.Minute
	// noticeInterval is the time between two lines of progress during a wait.
	noticeInterval = 15 * time.Second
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
	lost    []*hcloud.Server // not among servers
	keys    []*hcloud.SSHKey
	groups  []*hcloud.PlacementGroup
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

// resources is the result of a search by label.
type resources struct {
	addresses []*hcloud.FloatingIP
	servers   []*hcloud.Server
	keys      []*hcloud.SSHKey
	groups    []*hcloud.PlacementGroup
}

func (p *Provider) listResources(ctx context.Context, selector string) (found resources, err error) {
	selected := hcloud.ListOpts{LabelSelector: selector, PerPage: pageSize}
	found.addresses, err = p.api.FloatingIP.AllWithOpts(ctx, hcloud.FloatingIPListOpts{ListOpts: selected})
	if err != nil {
		return found, explainToken(err)
	}

	found.servers, err = p.listServers(ctx, selected)
	if err != nil {
		return found, err
	}

	found.keys, err = p.api.SSHKey.AllWithOpts(ctx, hcloud.SSHKeyListOpts{ListOpts: selected})
	if err != nil {
		return found, err
	}

	found.groups, err = p.api.PlacementGroup.AllWithOpts(ctx, hcloud.PlacementGroupListOpts{ListOpts: selected})
	return found, err
}

// explainToken replaces an error that is the token's fault. The API does not tell a token's rights, so a read-only
// token shows only at the first change.
func explainToken(err error) error {
	switch {
	case hcloud.IsError(err, hcloud.ErrorCodeUnauthorized):
		return errors.New("the token in " + envToken + " is not valid: create one in Hetzner's console")
	case hcloud.IsError(err, codeReadOnly):
		return errors.New("the token in " + envToken + " may only read: create one with \"Read & Write\"")
	case hcloud.IsError(err, hcloud.ErrorCodeForbidden): // replaces codeReadOnly, and has other causes too
		return fmt.Errorf("%w; if the token in %s may only read, create one with \"Read & Write\"", err, envToken)
	}
	return err
}

// ListSwarms implements [cloud.Provider].
func (p *Provider) ListSwarms(ctx context.Context) ([]string, error) {
	found, err := p.listResources(ctx, labelSwarm)
	if err != nil {
		return nil, err
	}

	names := map[string]bool{}
	add := func(labels map[string]string) {
		if labels[labelID] != "" && cloud.CheckName(labels[labelSwarm]) == nil {
			names[labels[labelSwarm]] = true
		}
	}
	for _, a := range found.addresses {
		add(a.Labels)
	}
	for _, s := range found.servers {
		add(s.Labels)
	}
	for _, k := range found.keys {
		add(k.Labels)
	}
	for _, g := range found.groups {
		add(g.Labels)
	}
	return slices.Sorted(maps.Keys(names)), nil
}

// read lists a swarm's resources.
func (p *Provider) read(ctx context.Context, name string) (*project, error) {
	found, err := p.listResources(ctx, labelSwarm+"="+name)
	if err != nil {
		return nil, err
	}

	// The first resource with an ID decides. A server does if the user has deleted the floating IP.
	pr := &project{name: name}
	for _, a := range found.addresses {
		if pr.claim(a.Labels) && pr.address == nil {
			pr.address = a
		}
	}

	slices.SortFunc(found.servers, func(a, b *hcloud.Server) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.ID, b.ID))
	})
	for _, s := range found.servers {
		switch {
		case !pr.claim(s.Labels):
		case s.Labels[labelLost] != "":
			pr.lost = append(pr.lost, s)
		default:
			pr.servers = append(pr.servers, s)
		}
	}

	pr.groups = slices.DeleteFunc(found.groups, func(g *hcloud.PlacementGroup) bool { return !pr.claim(g.Labels) })

	// A key is added before the floating IP has settled the swarm's ID, so any ID counts.
	pr.keys = slices.DeleteFunc(found.keys, func(k *hcloud.SSHKey) bool {
		return !pr.claim(k.Labels) && k.Labels[labelID] == ""
	})
	return pr, nil
}

// allServers includes the lost servers.
func (pr *project) allServers() []*hcloud.Server { return slices.Concat(pr.lost, pr.servers) }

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

// inventory describes the swarm without its prices and locks.
func (pr *project) inventory() cloud.Inventory {
	inv := cloud.Inventory{Exists: pr.labels != nil, Purpose: cloud.Purpose(pr.labels[labelPurpose])}
	for _, s := range pr.servers {
		inv.Servers = append(inv.Servers, convertServer(s))
	}
	for _, s := range inv.Live() {
		inv.Location = s.Zone
	}

	if a := pr.address; a != nil {
		inv.Address, inv.HasFloatingIP = a.IP.String(), true
		inv.HasServed = a.Labels[labelServed] != ""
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

	inv.IsLocked, inv.IsFullyLocked = summarizeLocks(p.listLockables(pr))
	inv.Currency = p.pricing.Currency
	for i, s := range pr.servers {
		inv.Servers[i].Monthly = p.priceServer(s.ServerType, s.Location.Name)
	}

	if pr.address != nil {
		inv.Others = append(inv.Others, cloud.Resource{
			Description: "the floating IP " + inv.Address,
			Monthly:     p.priceAddress(pr.address.HomeLocation.Name),
		})
	}
	for _, s := range pr.lost {
		inv.Others = append(inv.Others, p.describeLost(s))
	}
	for _, g := range pr.groups {
		inv.Others = append(inv.Others, cloud.Resource{Description: "the placement group " + g.Name})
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

// RecordSize implements [cloud.Provider]. Hetzner keeps no numbers, so it records only that there were servers.
func (p *Provider) RecordSize(ctx context.Context, name string, _ cloud.Size) error {
	pr, err := p.read(ctx, name)
	if err != nil || pr.address == nil {
		return err
	}
	return p.labelAddress(ctx, pr.address, labelServed, "true")
}

// SteerTraffic implements [cloud.Provider]. A swarm on Hetzner has no load balancer.
func (*Provider) SteerTraffic(context.Context, string, []cloud.Server, bool) error { return nil }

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

	return p.labelServer(ctx, found, key, value)
}

// withLabel returns all labels after a change, because an update replaces them all. The empty value deletes the label.
func withLabel(labels map[string]string, key, value string) map[string]string {
	changed := map[string]string{}
	maps.Copy(changed, labels)
	changed[key] = value
	if value == "" {
		delete(changed, key)
	}
	return changed
}

func (p *Provider) labelServer(ctx context.Context, s *hcloud.Server, key, value string) error {
	if s.Labels[key] == value {
		return nil
	}

	s.Labels = withLabel(s.Labels, key, value)
	_, _, err := p.api.Server.Update(ctx, s, hcloud.ServerUpdateOpts{Labels: s.Labels})
	return explainToken(err)
}

func (p *Provider) labelAddress(ctx context.Context, a *hcloud.FloatingIP, key, value string) error {
	if a.Labels[key] == value {
		return nil
	}

	a.Labels = withLabel(a.Labels, key, value)
	_, _, err := p.api.FloatingIP.Update(ctx, a, hcloud.FloatingIPUpdateOpts{Labels: a.Labels})
	return explainToken(err)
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

	assign := func() (*hcloud.Action, error) {
		action, _, err := p.api.FloatingIP.Assign(ctx, pr.address, pr.servers[i])
		return action, err
	}
	if err := p.act(ctx, "assign the floating IP", assign); !hcloud.IsError(err, codeAssigned) {
		return err
	}

	// Hetzner documents this refusal, but not when it occurs. Unassigning first in all cases would drop requests.
	if err := p.unassignAddress(ctx, pr.address); err != nil {
		return err
	}
	return p.act(ctx, "assign the floating IP", assign)
}

func (p *Provider) unassignAddress(ctx context.Context, a *hcloud.FloatingIP) error {
	return p.act(ctx, "unassign the floating IP", func() (*hcloud.Action, error) {
		action, _, err := p.api.FloatingIP.Unassign(ctx, a)
		return action, unlessGone(err)
	})
}
