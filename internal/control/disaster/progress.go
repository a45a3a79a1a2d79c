package disaster

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/cloudinfo"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/drill"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/reconcile/restore"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// patienceWithoutData is how long a task may stand still in a stack that lacks a volume or an image. It outlasts
// the default interval of a health check.
const patienceWithoutData = 45 * time.Second

// DescribeRestore tells how far the swarm's restore has come, if it had one.
func DescribeRestore(snap *store.Snapshot, now time.Time) (s shoalapi.RestoreStatus) {
	if snap.Swarm() == nil || snap.Swarm().Restore == nil {
		return s
	}

	s.Restore = snap.Swarm().Restore
	_, s.Absent = restore.FindMachines(snap)

	lacks := map[string]string{} // a volume's name, by the service that waits for it
	for _, planned := range s.Restore.Volumes {
		v := restore.FindHomeless(snap, planned.ID)
		if v == nil {
			continue
		}

		missing := shoalapi.MissingVolume{RestoreVolume: planned}
		if v.Moving == nil && v.LastMove != nil {
			missing.Err = v.LastMove.Err
		}

		s.Volumes = append(s.Volumes, missing)
		for _, t := range homes.Needs(snap, v) {
			lacks[t.ServiceName] = v.Name
		}
	}

	if s.Restore.Step == cluster.RestoreDone {
		s.Services, s.Sites = judgeServices(snap, lacks, now), ListSites(snap, "")
	}
	return s
}

func judgeServices(snap *store.Snapshot, lacks map[string]string, now time.Time) (all []shoalapi.RestoredService) {
	services := slices.SortedFunc(store.List[*cluster.Service](snap), func(a, b *cluster.Service) int {
		return cmp.Compare(a.Spec.Name, b.Spec.Name)
	})

	var judged []status.Service
	lacksData := map[string]bool{} // by owner
	for _, svc := range services {
		serving := describeServing(snap, svc)
		judged = append(judged, serving)

		// The rest of its stack may wait for such a service forever.
		isBuilt := len(slices.Collect(cluster.SwarmImageIDs(&svc.Spec.TaskTemplate))) > 0
		lacksImage := isBuilt && snap.Swarm().Restore.Images.ID == ""
		hasFailed := status.UpdateFailed(&serving.Service) && !cluster.Scheduled(&svc.Spec)
		if lacks[svc.Spec.Name] != "" || lacksImage || hasFailed {
			lacksData[cluster.DataOwner(&svc.Spec)] = true
		}
	}

	patience := status.Patience{Since: snap.Swarm().Restore.BeganAt, Exits: status.DeployExits, CountsRejections: true}
	for i, verdict := range status.JudgeAll(judged, now, patience) {
		svc := services[i]
		s := shoalapi.RestoredService{Name: svc.Spec.Name}
		switch refusal := drill.FindRefusal(homes.NextTask(svc, 1)); {
		case snap.Swarm().IsDrill() && refusal != "":
			s.Problem = refusal
		case rollout.IsStoppedByUser(snap, svc): // without replicas it would count as up
			s.Problem = "stopped: run 'shoal compose -p " + svc.Spec.Labels[cluster.LabelStack] + " start'"
		case idle.IsAsleepSince(svc, snap.Swarm().Restore.BeganAt): // as for lack of memory
			s.Problem = "asleep, not started: run 'shoal stack wake " + svc.Spec.Labels[cluster.LabelStack] + "'"
		case verdict.State == status.Up && snap.Swarm().IsDrill(): // production still has its addresses
		case verdict.State == status.Up:
			s.Problem = snap.DescribeMissingAddress(svc)
		case lacks[s.Name] != "":
			s.Problem = "waits for volume " + lacks[s.Name]
		default: // without its database, it may never become healthy
			s.Problem = cmp.Or(verdict.Reason, string(verdict.State))
			s.Awaited = verdict.State != status.Failed &&
				(verdict.Young > 0 || !lacksData[cluster.DataOwner(&svc.Spec)] || isOnItsWay(snap, judged[i], now))
		}
		all = append(all, s)
	}

	return all
}

// describeServing returns a service as a restore judges it: by the spec that its replicas get, and without the failure
// of an update. The failure stays if it has left the service with nothing to run.
func describeServing(snap *store.Snapshot, svc *cluster.Service) status.Service {
	judged := status.FromRecords(snap, svc)
	hasFailed := status.UpdateFailed(&judged.Service)
	inForce, hasSpec := svc.InForce()

	waitsForUser := svc.AwaitsPromotion() && svc.HookWait == nil || svc.KeepsPrevious() && hasFailed
	hasEnded := len(judged.Tasks) > 0 && !slices.ContainsFunc(judged.Tasks, (*cluster.Task).WantsToRun)
	hasGivenUp := hasEnded && !status.RestartsAlways(&svc.Service) && status.HasFailed(judged.Tasks[0])
	switch {
	case !hasSpec, cluster.IsJob(&svc.Spec):
	case waitsForUser:
		judged = status.FromRecords(snap, inForce)
		judged.IgnoreUpdate()
	case hasFailed && (!hasGivenUp || judged.Wanted() == 0):
		judged.IgnoreUpdate()
	}
	return judged
}

// isOnItsWay reports whether a service is about to get its tasks, or one of its first tasks is getting on.
func isOnItsWay(snap *store.Snapshot, s status.Service, now time.Time) bool {
	if len(s.Tasks) == 0 {
		return now.Sub(snap.Swarm().UpdatedAt) < patienceWithoutData
	}

	return slices.ContainsFunc(s.Tasks, func(t *cluster.Task) bool {
		isPulling := t.Status.State == swarm.TaskStatePreparing
		return t.Attempt < status.DeployExits && (isPulling || now.Sub(t.UpdatedAt) < patienceWithoutData)
	})
}

// ListSites returns the host names that the swarm serves, and then its published ports. balancer is the host
// name of the load balancer in front of the nodes, or "".
func ListSites(snap *store.Snapshot, balancer string) (sites []shoalapi.RestoredSite) {
	var edges, managers []string
	for n := range store.List[*cluster.Node](snap) {
		if e := snap.Edge(); e != nil && e.Spec.Selects(n) && !n.IsBehindNAT() {
			edges = append(edges, n.Status.Addr)
		}
		if n.ManagerStatus != nil {
			managers = append(managers, n.Status.Addr)
		}
	}
	slices.Sort(edges)
	slices.Sort(managers)

	public := snap.PublicAddress(balancer)
	ports := listPorts(snap, cmp.Or(public.IP, cmp.Or(managers...)), public.Balancer)
	if host := public.Host(); host != "" {
		managers = []string{host}
	}
	if host := snap.EdgeAddress(balancer).Host(); host != "" && len(edges) > 0 {
		edges = []string{host}
	}

	byHost := map[string]shoalapi.RestoredSite{}
	for _, e := range routes.Build(snap) {
		for _, host := range e.Router.Hosts {
			if e.Route.HTTPS && !e.IsClosed {
				byHost[host] = shoalapi.RestoredSite{URL: "https://" + host, Addrs: edges}
			} else if byHost[host].URL == "" {
				byHost[host] = shoalapi.RestoredSite{URL: "http://" + host, Addrs: edges}
			}
		}
	}

	if c := snap.Console(); c != nil {
		url := fmt.Sprintf("https://%s:%d", c.Spec.Host, c.Spec.Port)
		byHost[c.Spec.Host] = shoalapi.RestoredSite{URL: url, Addrs: managers}
	}

	maps.DeleteFunc(byHost, func(host string, _ shoalapi.RestoredSite) bool { return net.ParseIP(host) != nil })
	published := snap.ServicesByDNSName()
	for _, host := range slices.Sorted(maps.Keys(byHost)) {
		site := byHost[host]
		site.Host, site.Managed = host, published[host] != nil && snap.DNSZoneOf(host) != nil
		sites = append(sites, site)
	}

	return append(sites, ports...)
}

func listPorts(snap *store.Snapshot, addr, balancer string) (sites []shoalapi.RestoredSite) {
	for svc := range store.List[*cluster.Service](snap) {
		if missing := snap.DescribeMissingAddress(svc); missing != "" && snap.Swarm().IsDrill() {
			sites = append(sites, shoalapi.RestoredSite{URL: svc.Spec.Name + " " + missing})
		}

		publishing, _ := cluster.PortPublishingOf(svc.Spec.Labels) // validated with the spec
		hasListener := cloudinfo.Listeners(&svc.Service)
		for _, p := range svc.Endpoint.Ports {
			options, _ := publishing.For(p)
			if p.PublishedPort != 0 && p.PublishMode != "host" && !options.IsRestricted() {
				host := addr
				if balancer != "" && hasListener(p) {
					host = balancer
				}

				at := net.JoinHostPort(host, fmt.Sprint(p.PublishedPort))
				url := fmt.Sprintf("%s/%s (%s)", at, p.Protocol, svc.Spec.Name)
				sites = append(sites, shoalapi.RestoredSite{URL: url})
			}
		}
	}

	slices.SortFunc(sites, func(a, b shoalapi.RestoredSite) int { return strings.Compare(a.URL, b.URL) })
	return sites
}
