package judge

import "shoal.dev/shoal/compat/twin/history"

// Allowance is a way in which Shoal differs from Docker on purpose: a row of a table in the manual, and one rule.
type Allowance struct {
	// Topic, Docker and Shoal are the cells of the row.
	Topic, Docker, Shoal string
	// InCompose and InSwarm say in which modes it holds.
	InCompose, InSwarm bool

	// allows is the rule for histories.
	allows func(*history.State, Difference) bool
	// endsHistory is set if the sides run different things afterwards.
	endsHistory bool

	// Lines is the rule for the cases of single keys: an expression for the end of
	// "CASE STAGE SERVICE NAME: DOCKER'S VALUE => SHOAL'S VALUE".
	Lines string
	// ShownBy is such a case that must show the difference, or "" if that depends on the machine.
	ShownBy string
}

// HoldsIn reports whether the allowance holds in the mode swarm, or else in the mode compose.
func (a *Allowance) HoldsIn(swarm bool) bool { return (swarm && a.InSwarm) || (!swarm && a.InCompose) }

// DefaultRestart is the rule for a server without the key restart: Docker gets this value for it, and Shoal does not.
// So every later step is compared as strictly as in any other history.
const DefaultRestart = "unless-stopped"

// Allowed is the list of allowed differences. It is closed: a new entry needs a row with its reason in
// docs/internals/design/generated-tests.md.
var Allowed = []*Allowance{
	{
		Topic:     "A server without `restart`, after a crash or a reboot",
		Docker:    "Stays down",
		Shoal:     "Starts again, as with `restart: " + DefaultRestart + "`",
		InCompose: true,
	},
	{
		Topic:       "A stopped service with `restart: always`, after a reboot",
		Docker:      "Starts again",
		Shoal:       "Stays stopped",
		InCompose:   true,
		allows:      allowLastingStop,
		endsHistory: true,
	},
	{
		Topic:     "A release in which a service fails",
		Docker:    "`up -d` and `start` succeed, and the service stays down",
		Shoal:     "Both fail, and the deploy [goes back](deploy-rules.md) to the revision before",
		InCompose: true,
		allows:    allowRollback,
	},
	{
		Topic:       "`up --build` after the tag of a base image has moved",
		Docker:      "Takes the new base, unless the host has pulled the old one",
		Shoal:       "Keeps an unchanged build until you pass `--pull`",
		InCompose:   true,
		allows:      allowKeptBase,
		endsHistory: true,
	},
	{
		Topic:     "An edit of a `./` source",
		Docker:    "Reaches the running container at once",
		Shoal:     "Applies at the next deploy, which restarts the service",
		InCompose: true,
		allows:    allowLateEdit,
	},
	{
		Topic:     "`restart` after such an edit, or that of a secret or config",
		Docker:    "Applies it",
		Shoal:     "Is refused until you deploy",
		InCompose: true,
		allows:    allowDeployBeforeRestart,
	},
	{
		Topic:       "An edit of a file that a container has written too",
		Docker:      "Changes the same file",
		Shoal:       "Stops the deploy until you [pull or push the file](../guides/files.md)",
		InCompose:   true,
		allows:      allowConflict,
		endsHistory: true,
	},
	{
		Topic:     "`up` after renaming the project's folder",
		Docker:    "Starts a new project, with the same `./` mounts and new volumes",
		Shoal:     "Is refused until `-p` names the stack, which has its volumes too",
		InCompose: true,
		allows:    allowDataAfterRename,
	},
	{
		Topic:       "Two projects that mount one writable `./` path",
		Docker:      "Share its files",
		Shoal:       "The second is refused",
		InCompose:   true,
		allows:      allowRefusedSharing,
		endsHistory: true,
	},
	{
		Topic: "`up` after a change of `replicas` or `ports`, a prune of the build cache, " +
			"or from another clone",
		Docker:    "May replace an unchanged container",
		Shoal:     "Leaves it running, with its files",
		InCompose: true,
		allows:    allowKeptContainer,
	},
	{
		Topic:     "A volume without a name, after `down` and `up`",
		Docker:    "Is a new one",
		Shoal:     "Has its data",
		InCompose: true,
		allows:    allowKeptAnonymousVolume,
		Lines:     `volumes again \w+ data:/(var/lib/app|anonymous)/rows: \w+:start2 => \w+:start1 .*:start2`,
		ShownBy:   "volumes",
	},
	{
		Topic:  "A service that has run once, and is unchanged",
		Docker: "Runs again at each command that includes it",
		Shoal: "Runs again if it is named, or [a dependency needs it](../guides/migrations.md). " +
			"`start` and `restart` leave out only migrations",
		InCompose: true,
		allows:    allowFinishedJob,
		Lines:     `data:/data/seeds: row (row => row|row row => row row)`,
		ShownBy:   "order",
	},
	{
		Topic:     "A failing health check",
		Docker:    "The container keeps running and gets traffic",
		Shoal:     "Restarts the replica, except with `restart: \"no\"`. Unhealthy replicas get no traffic",
		InCompose: true,
		allows:    allowHealing,
	},
	{
		Topic:     "The host name, after a change or after `down` and `up`",
		Docker:    "Is new",
		Shoal:     "Stays the same, if the service is updated stop-first",
		InCompose: true,
		allows:    func(_ *history.State, d Difference) bool { return d.Kind == NotRenamed },
	},
	{
		Topic:     "`compose run`",
		Docker:    "Has new volumes in place of those without a name",
		Shoal:     "Has all volumes of the first replica",
		InCompose: true,
		allows:    allowVolumesInOneOff,
	},
	{
		Topic:       "`compose run` with settings or files that are not deployed",
		Docker:      "Uses them",
		Shoal:       "Is refused, also for a dependency's",
		InCompose:   true,
		allows:      allowRefusedOneOff,
		endsHistory: true,
	},
	{
		Topic:     "`./` mounts, after `up` from another clone",
		Docker:    "Have that clone's files",
		Shoal:     "Also have the stack's data",
		InCompose: true,
		allows:    allowDataInClone,
	},
	{
		Topic:     "A service's name",
		Docker:    "Resolves to its containers",
		Shoal:     "Resolves to a virtual address, unless it has `dnsrr`, `ipv4_address`, or one replica with a volume",
		InCompose: true,
		Lines:     `addresses:pool: 2 => 1`,
		ShownBy:   "names",
	},
	{
		Topic:     "The alias of a link",
		Docker:    "Resolves in the linking service",
		Shoal:     "Resolves on all networks of both, and must be no other service's name",
		InCompose: true,
		Lines:     `pool peer:linked: nobody => app`,
		ShownBy:   "names",
	},
	{
		Topic:     "A secret or a config",
		Docker:    "Has its file's owner and mode",
		Shoal:     "Is in memory, with its `uid`, `gid` and `mode`: by default root's, and 0444",
		InCompose: true,
		Lines:     `confined owner:\S+ .* => 0:0 444`,
		ShownBy:   "process",
	},
	{
		Topic:     "A `./` source that Git tracks",
		Docker:    "Has its owner and mode",
		Shoal:     "Is [a copy](../guides/files.md) that all can read",
		InCompose: true,
		Lines:     `app owner:/etc/app.conf: .* => 0:0 644`,
		ShownBy:   "folders",
	},
	{
		Topic:     "`domainname`, `oom_score_adj`",
		Docker:    "Apply",
		Shoal:     "Get a warning",
		InCompose: true,
		Lines:     `container \w+ app (domainname: example.test|oom: 300) => .*`,
		ShownBy:   "container",
	},
	{
		Topic:     "`mem_reservation`",
		Docker:    "Is the kernel's soft limit",
		Shoal:     "Only affects placement",
		InCompose: true,
		Lines:     `container \w+ app limit:memory\.(soft_limit_in_bytes|low): 33554432 => \d+`,
	},
	{
		Topic:     "`pre_stop`",
		Docker:    "Is left out when a change replaces the container",
		Shoal:     "Runs then too",
		InCompose: true,
		Lines:     `data:/data/stops: (hook)? => (hook )?hook`,
		ShownBy:   "folders",
	},
	{
		Topic:  "After a crash",
		Docker: "The container starts again, without `post_start`",
		Shoal: "A new container starts with [the same files](services.md), " +
			"and runs `post_start`",
		InCompose: true,
		Lines:     `container crash app (data:/dev/shm/hook:  => done|owner:\S+ \S+ 755 => .*)`,
		ShownBy:   "container",
	},
	{
		Topic:   "A single replica with a named volume moves to another node",
		Docker:  "The task finds that node's volume, which is usually empty",
		Shoal:   "The task [takes its data along](../guides/volumes.md)",
		InSwarm: true,
		allows:  allowFollowingData,
	},
	{
		Topic:       "A single replica with a named volume loses its node",
		Docker:      "The task starts on another node with an empty volume",
		Shoal:       "The task waits for its data, unless you set the label `shoal.data=any`",
		InSwarm:     true,
		allows:      allowWaitingForData,
		endsHistory: true,
	},
	{
		Topic:       "A single replica returns to a former node, after a restore by hand",
		Docker:      "The task finds what it had left there",
		Shoal:       "The task finds only the restored data, if it had taken its own along",
		InSwarm:     true,
		allows:      allowLastingRestore,
		endsHistory: true,
	},
	{
		Topic:     "The limit on open files",
		Docker:    "That of dockerd; since Docker 29, 1024",
		Shoal:     "1024, which [the program may raise](../guides/moving.md#open-files)",
		InCompose: true,
		InSwarm:   true,
		Lines:     `ulimit:open: \d{4,} \d+ => 1024 \d+`,
	},
}

func findAllowance(state *history.State, d Difference) *Allowance {
	if d.Kind.isNeverAllowed() {
		return nil
	}

	for _, a := range Allowed {
		if a.allows != nil && a.HoldsIn(state.IsSwarm) && a.allows(state, d) {
			return a
		}
	}
	return nil
}
