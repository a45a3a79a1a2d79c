package history

import "strconv"

// swarmVolume is the volume of a drawn stack's database.
const swarmVolume = "data"

// drawStack writes a stack for three managers, and deploys it. Its database is tied to a node, as is usual in Swarm.
func (d *drawing) drawStack() {
	d.add("swarm")
	d.add("nodes 3")
	d.add("service db node=%d %s %s %s", pick(d, 2, 3), d.sometimes(50, "port"), d.sometimes(30, "health"),
		d.sometimes(40, "secret"))
	d.add("mount db %s:%s/a", swarmVolume, MountsFolder)
	if d.chance(50) {
		d.add("service web %s %s", pick(d, "", "replicas=2", "port"), d.sometimes(30, "health"))
	}
	if d.chance(35) {
		d.add("service cache %s", pick(d, "global", "spread"))
		d.add("mount cache cache:%s/a", MountsFolder)
	}
	if d.chance(25) {
		d.add("service import %s node=1", pick(d, "job", "job=fails"))
	}

	if d.FindService("db").Has("secret") {
		d.add("edit %s", secretFile)
	}
	d.add("up")
}

var swarmEpisodes = []episode{
	{2, (*drawing).drawWrite},
	{3, (*drawing).drawServiceUpdate},
	{1, (*drawing).drawNewSecret},
	{4, (*drawing).drawDatabaseMove},
	{3, (*drawing).drawRedeploy},
	{1, func(d *drawing) { d.add("crash %s", d.pickServer().Name) }},
	{1, (*drawing).drawSickness},
	{1, (*drawing).drawDrain},
	{2, (*drawing).drawLostNode},
	{1, (*drawing).drawLostQuorum},
}

func (d *drawing) drawServiceUpdate() {
	server := d.pickServer()
	switch pick(d, "release", "force", "scale") {
	case "release":
		d.drawChange(server)
		d.add("up")
		if d.chance(40) {
			d.add("rollback %s", server.Name)
		}
	case "force":
		d.add("force %s", server.Name)
	case "scale":
		d.add("scale db 0")
		d.add("scale db 1")
	}
}

func (d *drawing) drawNewSecret() {
	if d.FindService("db").Has("secret") {
		d.add("edit %s", secretFile)
		d.add("up")
	}
}

// findDatabaseNodes returns the node of the database, and the other one to which it can move.
func (d *drawing) findDatabaseNodes() (own, other int) {
	own, _ = strconv.Atoi(d.FindService("db").Options["node"])
	return own, 2 + 3 - own
}

// drawDatabaseMove ties the database to another node, on which the user may have put data first.
func (d *drawing) drawDatabaseMove() {
	_, other := d.findDatabaseNodes()
	if d.chance(50) {
		if d.chance(70) {
			d.add("new-volume %d %s", other, swarmVolume)
		}
		d.add("fill-volume %d %s", other, swarmVolume)
	}

	d.add("set db node=%d", other)
	d.add("up")
}

// drawRedeploy removes the stack and deploys it again. In between, the user may delete a service's volume on a node,
// so that the service begins anew there.
func (d *drawing) drawRedeploy() {
	d.add("down")
	switch pick(d, "", "prune", "wipe", "wipe") {
	case "prune":
		d.add("prune")
	case "wipe":
		service := d.pickService(func(s *Service) bool { return len(s.Mounts) > 0 })
		for _, option := range []string{"global", "spread"} {
			if service.Has(option) {
				d.add("unset %s %s", service.Name, option)
				d.add("set %s node=%d", service.Name, pick(d, 2, 3))
			}
		}
		d.add("wipe-volume %s %s", service.Options["node"], service.Mounts[0].Source)
	}
	d.add("up")
}

func (d *drawing) drawDrain() {
	node := pick(d, 2, 3)
	d.add("drain %d", node)
	d.add("activate %d", node)
}

// drawLostNode cuts the power of a node. The user waits for it, or moves the database.
func (d *drawing) drawLostNode() {
	own, other := d.findDatabaseNodes()
	node := pick(d, own, own, other)
	d.add("lose %d", node)
	d.add("list")
	if node == own && d.chance(50) {
		d.drawDatabaseMove()
	}
	d.add("revive %d", node)
}

func (d *drawing) drawLostQuorum() {
	d.add("lose 2")
	d.add("lose 3")
	d.add("list")
	d.add("revive 2")
	d.add("revive 3")
}
