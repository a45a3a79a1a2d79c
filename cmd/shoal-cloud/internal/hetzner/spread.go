package hetzner

import (
	"context"
	"fmt"
	"slices"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// groupSize is Hetzner's limit for a placement group, whose servers are all on different physical hosts.
	groupSize = 10
	// workersBesideManagers leaves room in the first group for five managers and the successor of one of them.
	workersBesideManagers = groupSize - 6
)

// nameGroup includes a part of the swarm's ID, so that no group of the user's has the name.
func (pr *project) nameGroup(number int) string {
	return fmt.Sprintf("shoal-%s-%.6s-%d", pr.name, pr.labels[labelID], number)
}

// chooseGroup returns the name of the placement group for a new server. The group may not exist yet.
func (pr *project) chooseGroup(role cloud.Role, full []string) string {
	members, workers, lost := map[string]int{}, map[string]int{}, map[string]int{}
	for _, s := range pr.allServers() {
		switch g := s.PlacementGroup; {
		case g == nil:
		case s.Labels[labelLost] != "":
			lost[g.Name]++
		case s.Labels[labelRole] == string(cloud.Manager):
			members[g.Name]++
		default:
			members[g.Name]++
			workers[g.Name]++
		}
	}

	// A restored swarm begins after the groups of its lost servers, and stays there when those are deleted.
	first := 1
	for lost[pr.nameGroup(first)] > 0 {
		first++
	}
	for number := len(pr.groups); number > 0; number-- {
		if members[pr.nameGroup(number)] > 0 {
			first = number
		}
	}

	for number := first; ; number++ {
		name := pr.nameGroup(number)
		isReserved := number == first && role == cloud.Worker && workers[name] >= workersBesideManagers
		if members[name]+lost[name] < groupSize && !isReserved && !slices.Contains(full, name) {
			return name
		}
	}
}

// ensureGroup returns nil if the project may have no more groups, which must not keep a swarm from being repaired.
func (p *Provider) ensureGroup(ctx context.Context, pr *project, name string) (*hcloud.PlacementGroup, error) {
	var group *hcloud.PlacementGroup
	err := p.await(ctx, "Hetzner to list the placement group "+name, func() (done bool, err error) {
		group, _, err = p.api.PlacementGroup.GetByName(ctx, name)
		if err != nil || group != nil {
			return true, err
		}

		opts := hcloud.PlacementGroupCreateOpts{Name: name, Labels: pr.labels, Type: hcloud.PlacementGroupTypeSpread}
		result, _, err := p.api.PlacementGroup.Create(ctx, opts)
		switch {
		case hcloud.IsError(err, hcloud.ErrorCodeUniquenessError):
			return false, nil
		case hcloud.IsError(err, hcloud.ErrorCodeResourceLimitExceeded):
			cloud.Notify(ctx, "The project has too many placement groups, so servers may share a host.")
			return true, nil
		case err != nil:
			return false, err
		}

		group = result.PlacementGroup
		return true, p.awaitActions(ctx, "create the placement group "+name, result.Action)
	})
	return group, err
}

// describeUnspread names the servers that stay outside any group. Hetzner adds a server to a group only
// while the server is off.
func (pr *project) describeUnspread(replaced string) (notes []string) {
	var names []string
	for _, s := range pr.servers {
		if s.PlacementGroup == nil && s.Name != replaced && s.Status != hcloud.ServerStatusDeleting {
			names = append(names, s.Name)
		}
	}

	if len(names) == 0 {
		return nil
	}
	return []string{"Without a placement group, " + text.List(names) + " may share a physical host with other " +
		`servers of the swarm. "shoal cloud replace" puts a server's successor into a group.`}
}
