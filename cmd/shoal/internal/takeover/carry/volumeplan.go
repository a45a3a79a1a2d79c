package carry

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	localDriver = "local"
	// fullPercent is the default of "disk-full" in daemon.json, above which a node takes no tasks.
	fullPercent = 90
)

// volumePlan decides about volumes from what the nodes and the swarm have said of them.
type volumePlan struct {
	nodes   map[string]nodeVolumes // by name
	records []cluster.VolumeStatus

	volumes []Volume
	needs   map[place]int64 // bytes that copies will take
	remarks fleet.Remarks
}

func (c *carrier) PlanVolumes(ctx context.Context, uses []Use, move []string) ([]Volume, fleet.Remarks, error) {
	p, err := c.newPlan(ctx, listNames(uses))
	if err != nil {
		return nil, nil, err
	}

	p.takeVolumes(uses, move)

	c.mu.Lock()
	defer c.mu.Unlock()

	maps.Copy(c.planned, p.needs)
	p.checkRoom(c.planned)
	return p.volumes, p.remarks, nil
}

func (c *carrier) PlanReturn(ctx context.Context, volumes []Volume) (fleet.Remarks, error) {
	var names []string
	for _, v := range volumes {
		names = append(names, v.Name)
	}

	p, err := c.newPlan(ctx, names)
	if err != nil {
		return nil, err
	}

	p.returnVolumes(volumes)
	return p.remarks, nil
}

func (c *carrier) PlanLosses(ctx context.Context, uses []Use) (fleet.Remarks, error) {
	uses = slices.DeleteFunc(slices.Clone(uses), func(u Use) bool { return !u.IsAnonymous })
	p, err := c.newPlan(ctx, listNames(uses))
	if err != nil {
		return nil, err
	}

	for _, u := range uses {
		p.noteLoss(u, p.pairAt(place{u.Node, u.Mount.Source}).Shoal)
	}

	return p.remarks, nil
}

func listNames(uses []Use) []string {
	var names []string
	for _, u := range uses {
		if u.Mount.Type == mount.TypeVolume && u.Mount.Source != "" {
			names = append(names, u.Mount.Source)
		}
	}

	return names
}

// newPlan asks all nodes and the swarm about the volumes with these names.
func (c *carrier) newPlan(ctx context.Context, names []string) (*volumePlan, error) {
	p := &volumePlan{nodes: map[string]nodeVolumes{}, needs: map[place]int64{}}
	if len(names) == 0 {
		return p, nil
	}

	var mu sync.Mutex
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	err := c.fleet.Each(func(n *fleet.Node) error {
		found, err := opInspect.Call(ctx, n, inspection{Names: names, ShoalRoot: n.ShoalRoot, DockerRoot: n.DockerRoot})

		mu.Lock()
		defer mu.Unlock()
		p.nodes[n.Name] = found
		return err
	})
	if err != nil {
		return nil, err
	}

	p.records, err = c.listRecords(ctx)
	return p, err
}

func (p *volumePlan) pairAt(at place) volumePair { return p.nodes[at.node].Volumes[at.name] }

func (p *volumePlan) refuse(subject, format string, args ...any) {
	p.remarks.Add(fleet.Refusal, subject, format, args...)
}

// takeVolumes plans the way to Shoal.
func (p *volumePlan) takeVolumes(uses []Use, move []string) {
	byName := map[string][]Use{}
	for _, u := range uses {
		switch driver := MountDriver(u.Mount); {
		case u.Mount.Type == mount.TypeCluster:
			p.refuse(u.Owner, "mounts the cluster volume %s, and Shoal has no CSI: copy its files to a local volume",
				u.Mount.Source)
		case u.Mount.Type != mount.TypeVolume:
		case cmp.Or(driver.Name, localDriver) != localDriver:
			p.refusePlugin(cmp.Or(u.Mount.Source, u.Owner), driver.Name)
		case u.IsAnonymous && u.IsTask:
			p.noteLoss(u, p.pairAt(place{u.Node, u.Mount.Source}).Docker)
		case u.Mount.Source != "":
			byName[u.Mount.Source] = append(byName[u.Mount.Source], u)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(byName)) {
		p.takeName(name, byName[name], slices.Contains(move, name))
	}
}

// MountDriver returns the driver of a volume mount, or the zero value.
func MountDriver(m mount.Mount) mount.Driver {
	if m.VolumeOptions == nil || m.VolumeOptions.DriverConfig == nil {
		return mount.Driver{}
	}

	return *m.VolumeOptions.DriverConfig
}

// MountsOtherFiles reports whether a local volume with these options mounts another file system.
func MountsOtherFiles(options map[string]string) bool {
	return len(options) > 0 && options["size"] == ""
}

func (p *volumePlan) refusePlugin(subject, driver string) {
	remark := fleet.Remark{Weight: fleet.Refusal, Subject: subject, Text: fmt.Sprintf(
		"needs the volume plugin %s, and Shoal has no plugins: copy its files to a local volume", driver)}
	if !slices.Contains(p.remarks, remark) {
		p.remarks = append(p.remarks, remark)
	}
}

// noteLoss names a task's anonymous volume if that has files.
func (p *volumePlan) noteLoss(u Use, state volumeState) {
	if state.Files > 0 || state.Err != "" {
		p.remarks.Add(fleet.Loss, u.Owner, "loses an anonymous volume of %s at %s on %s, as at any update",
			text.Size(state.Size), u.Mount.Target, u.Node)
	}
}

// takeName decides about the volumes of one name on all nodes.
func (p *volumePlan) takeName(name string, uses []Use, move bool) {
	usesOn := map[string][]Use{}
	for _, u := range uses {
		usesOn[u.Node] = append(usesOn[u.Node], u)
	}

	if len(usesOn) == 1 && usesOn[""] != nil {
		usesOn[p.findLastChanged(name)] = uses
	}

	hasService := slices.ContainsFunc(uses, func(u Use) bool { return u.IsTask })
	var defined []string
	for _, node := range slices.Sorted(maps.Keys(p.nodes)) {
		at, isUsed := place{node, name}, usesOn[node] != nil
		switch theirs := p.pairAt(at).Docker; {
		case !theirs.Exists, !isUsed && !hasService:
		case theirs.Driver != localDriver:
			p.refusePlugin(name, theirs.Driver)
		case theirs.IsExternal: // a task may come to run on any node that has it
			p.define(at)
			defined = append(defined, node)
		case isUsed:
			p.take(at, usesOn[node], move)
		case theirs.Files > 0 || theirs.Err != "":
			p.remarks.Add(fleet.Note, name, "%s on %s, last changed %s, stays in Docker: no task uses it",
				text.Size(theirs.Size), node, theirs.Changed.UTC().Format("2006-01-02 15:04 MST"))
		}
	}

	if len(defined) > 0 {
		p.remarks.Add(fleet.Note, name, "has options, so it is only defined on %s", text.List(defined))
	}
}

// findLastChanged returns the node whose volume of that name has the latest change, or "". One with files goes first.
func (p *volumePlan) findLastChanged(name string) string {
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(p.nodes)), func(node string) bool {
		return !p.pairAt(place{node, name}).Docker.Exists
	})
	if len(nodes) == 0 {
		return ""
	}

	return slices.MinFunc(nodes, func(nodeA, nodeB string) int {
		a, b := p.pairAt(place{nodeA, name}).Docker, p.pairAt(place{nodeB, name}).Docker
		return cmp.Or(
			order.TrueFirst(a.Err != "", b.Err != ""), // it may be the latest, so it is refused
			order.TrueFirst(a.Files > 0, b.Files > 0),
			b.Changed.Compare(a.Changed))
	})
}

func (p *volumePlan) define(at place) {
	if p.pairAt(at).OptionsDiffer {
		p.refuseOptions(at)
	}

	p.volumes = append(p.volumes, Volume{Name: at.name, Node: at.node, IsExternal: true})
}

func (p *volumePlan) refuseOptions(at place) {
	p.refuse(at.name, "has other options in Shoal on %s: shoal --node %s volume rm %s", at.node, at.node, at.name)
}

// take plans the copy or the renaming of a volume's files.
func (p *volumePlan) take(at place, uses []Use, move bool) {
	v := Volume{Name: at.name, Node: at.node, Move: move}
	for _, u := range uses {
		if u.IsAnonymous {
			v.Label = u.Owner + ":" + u.Mount.Target
		}

		v.IsAdopted = v.IsAdopted || u.IsTask && (u.Slot > 0 || u.Node == "") // a global service is on every node
		if slot := fmt.Sprint(u.Owner, ".", u.Slot); u.Slot > 0 && !slices.Contains(v.Slots, slot) {
			v.Slots = append(v.Slots, slot)
		}
	}

	p.volumes = append(p.volumes, v)
	node, pair := p.nodes[at.node], p.pairAt(at)
	wantsOptions := func(u Use) bool { return MountsOtherFiles(MountDriver(u.Mount).Options) }
	switch {
	case pair.Docker.Err != "":
		p.refuse(at.name, "cannot be read on %s: %s", at.node, pair.Docker.Err)
	case pair.Docker.IsMovedAway:
		p.refuse(at.name, "has no directory in Docker on %s: if --move took it, use --undo", at.node)
	case node.RemapsUsers:
		p.refuse(at.name, "has shifted owners, since Docker on %s runs with userns-remap: copy it by hand", at.node)
	case slices.ContainsFunc(uses, wantsOptions):
		p.refuse(at.name, "has its files on %s, although its mount has options: remove these from the mount", at.node)
	case pair.OptionsDiffer:
		p.refuseOptions(at)
	case !pair.Shoal.isVacant() || p.findRecord(at) != nil:
		p.refuse(at.name, "exists in Shoal on %s. If you do not need that one: shoal --node %s volume rm %s",
			at.node, at.node, at.name)
	case move && !node.canMove(pair):
		p.refuse(at.name, "cannot be renamed on %s, since Docker's and Shoal's volumes are on different mounts: "+
			"leave out --move", at.node)
	case move:
		p.remarks.Add(fleet.Note, v.subject(), "%s, renamed on %s; Docker keeps no copy",
			text.Size(pair.Docker.Size), at.node)
	default:
		p.needs[at] = max(0, pair.Docker.Size-pair.DraftSize)
		p.remarks.Add(fleet.Note, v.subject(), "%s, copied on %s", text.Size(pair.Docker.Size), at.node)
	}
}

func (n nodeVolumes) canMove(pair volumePair) bool {
	theirs, ours := n.Disks[fleet.Docker], n.Disks[fleet.Shoal]
	return pair.Docker.IsPlain && theirs.Device == ours.Device && theirs.Mount == ours.Mount
}

func (p *volumePlan) findRecord(at place) *cluster.VolumeStatus {
	for i, r := range p.records {
		if r.Home == at.node && r.Name == at.name {
			return &p.records[i]
		}
	}

	return nil
}

// checkRoom compares each disk of this plan with what all plans need of it.
func (p *volumePlan) checkRoom(planned map[place]int64) {
	for _, node := range slices.Sorted(maps.Keys(p.nodes)) {
		var total int64
		var largest place
		for at, bytes := range planned {
			if at.node != node {
				continue
			}

			total += bytes
			if p.needs[at] > p.needs[largest] {
				largest = at
			}
		}

		wayOut := "make room"
		if p.nodes[node].canMove(p.pairAt(largest)) {
			wayOut += ", or add --move " + largest.name
		}

		switch d := p.nodes[node].Disks[fleet.Shoal]; {
		case largest == place{}:
		case total > d.room():
			p.refuse(node, "has room for %s, and the copies need %s: %s", text.Size(d.room()), text.Size(total), wayOut)
		case (d.Used+total)/fullPercent > (d.Used+d.Free)/100:
			p.remarks.Add(fleet.Risk, node, `would be over %d%% full, and take no tasks unless "disk-full" allows: %s`,
				fullPercent, wayOut)
		}
	}
}

// returnVolumes plans the way back to Docker.
func (p *volumePlan) returnVolumes(volumes []Volume) {
	p.volumes = volumes
	growth, kept := map[string]int64{}, map[string]int64{} // by node
	for _, v := range volumes {
		if !v.IsExternal {
			growth[v.Node] += p.returnVolume(v)
		}
		if pair := p.pairAt(place{v.Node, v.Name}); !v.Move && !pair.Docker.isVacant() {
			kept[v.Node] += pair.Docker.Size
		}
	}

	for _, r := range p.records {
		isNamesake := func(v Volume) bool { return v.Name == r.Name }
		if !p.takesBack(r) && len(r.UsedBy) > 0 && slices.ContainsFunc(volumes, isNamesake) && !p.lacksOne(r.Name) {
			p.remarks.Add(fleet.Risk, r.Name, "%s has data of its own on %s, which does not go back",
				text.List(r.UsedBy), r.Home)
		}
	}

	for _, node := range slices.Sorted(maps.Keys(growth)) {
		if room := p.nodes[node].Disks[fleet.Docker].room(); growth[node] > room {
			p.refuse(node, "has room for %s, and Docker's volumes grow by %s: make room",
				text.Size(room), text.Size(growth[node]))
		} else if growth[node]+kept[node] > room {
			p.remarks.Add(fleet.Risk, node, "has no room to keep the %s that Shoal's data replaces in Docker: "+
				"make room", text.Size(kept[node]))
		}
	}
}

// takesBack reports whether the record is that of one of the plan's volumes.
func (p *volumePlan) takesBack(r cluster.VolumeStatus) bool {
	return slices.ContainsFunc(p.volumes, func(v Volume) bool { return v.Name == r.Name && v.Node == r.Home })
}

// lacksOne reports whether one of the plan's volumes of that name has left its node.
func (p *volumePlan) lacksOne(name string) bool {
	return slices.ContainsFunc(p.volumes, func(v Volume) bool {
		return v.Name == name && !p.pairAt(place{v.Node, name}).Shoal.Exists
	})
}

// returnVolume checks one volume, and returns the bytes by which Docker's grows.
func (p *volumePlan) returnVolume(v Volume) (growth int64) {
	at := place{v.Node, v.Name}
	pair, record := p.pairAt(at), p.findRecord(at)
	ours, theirs := pair.Shoal, pair.Docker
	elsewhere := slices.IndexFunc(p.records, func(r cluster.VolumeStatus) bool {
		return r.Name == v.Name && !p.takesBack(r)
	})

	switch _, isThere := p.nodes[v.Node]; {
	case !isThere:
		p.refuse(v.Name, "was on %s, which is not ready or runs no dockerd: start both there", v.Node)
	case !ours.Exists && elsewhere >= 0:
		p.refuse(v.Name, "has moved to %s. Bring it back first: shoal volume move %s %s",
			p.records[elsewhere].Home, p.records[elsewhere].Ref, v.Node)
	case ours.Err != "" || theirs.Err != "":
		p.refuse(v.Name, "cannot be read on %s: %s", v.Node, cmp.Or(ours.Err, theirs.Err))
	case v.Move && ours.IsMovedAway && !theirs.IsMovedAway: // it is back already
	case !ours.Exists || ours.IsMovedAway || record != nil && record.Lost:
		p.refuse(v.Name, "is gone from Shoal on %s: restore it, or add --discard-changes", v.Node)
	case record != nil && record.Moving != nil:
		p.refuse(v.Name, "is moving to %s: shoal volume move --cancel %s", record.Moving.Node, record.Ref)
	case ours.IsExternal || theirs.IsExternal || theirs.Exists && theirs.Driver != localDriver:
		p.refuse(v.Name, "was created anew with options or a plugin on %s: remove that one", v.Node)
	case v.Move && !theirs.isVacant():
		p.refuse(v.Name, "has new files in Docker on %s. If you do not need them, run there: docker volume rm %s",
			v.Node, v.Name)
	case v.Move:
		p.remarks.Add(fleet.Note, v.subject(), "%s, renamed back on %s", text.Size(ours.Size), v.Node)
	default:
		p.describeReturn(v)
		return max(0, ours.Size-theirs.Size)
	}

	return 0
}

func (p *volumePlan) describeReturn(v Volume) {
	switch pair := p.pairAt(place{v.Node, v.Name}); {
	case pair.Docker.isVacant():
		p.remarks.Add(fleet.Note, v.subject(), "%s, copied back on %s", text.Size(pair.Shoal.Size), v.Node)
	case pair.Shoal.Files == 0:
		p.remarks.Add(fleet.Risk, v.subject(), "is empty in Shoal, so Docker's %s on %s would be set aside",
			text.Size(pair.Docker.Size), v.Node)
	case pair.Docker.HasOwnChanges:
		p.remarks.Add(fleet.Risk, v.subject(), "has changed in Docker too, on %s, and those changes would be "+
			"set aside", v.Node)
	default:
		p.remarks.Add(fleet.Note, v.subject(), "its changes are copied back on %s; Docker's files are kept with the "+
			"ending %s, and Shoal's with %s", v.Node, keptSuffix, oldSuffix)
	}
}

func (v Volume) subject() string { return cmp.Or(v.Label, v.Name) }
