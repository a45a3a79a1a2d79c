package cluster

// This file has the rows of [LabelTable] for services and their containers.

var trafficLabels = []LabelInfo{
	{
		Name:    "shoal.http",
		Values:  "List of `HOST[/PATH][=PORT]`",
		Summary: "Serves these sites through [the edge](../guides/edge.md), Shoal's reverse proxy",
		Part:    PartRoutes,
	},
	{
		Name:    "shoal.http.log",
		Choices: []string{"all", "errors", "off"},
		Default: "The edge's setting",
		Summary: "Which of the service's requests get a line in the edge's [access log](edge.md#the-access-log)",
	},
	{
		Name:    "shoal.http.raw-path",
		Choices: trueOrFalse,
		Default: "`false`",
		Summary: "Passes [empty path segments](edge.md#paths) to the tasks",
	},
	{
		Name:    "shoal.http.sign-in",
		Choices: trueOrFalse,
		Default: "`false`",
		Summary: "Puts [the team's sign-in](../guides/edge.md#put-your-teams-sign-in-before-a-site) before all routes to " +
			"the service",
		Part:   PartRoutes,
		Widens: endsSignIn,
	},
	{
		Name:    "shoal.http.sign-in.open",
		Values:  "List of paths",
		Summary: "These paths, and all below them, [need no sign-in](edge.md#the-teams-sign-in)",
		Part:    PartRoutes,
		Widens:  opensMorePaths,
	},
	{
		Name:   "shoal.http.sign-in.origins",
		Values: "List of origins, such as `https://app.example.org`",
		Summary: "Pages of these origins may [send forms and open WebSockets](edge.md#the-teams-sign-in) behind the " +
			"sign-in",
		Part:   PartRoutes,
		Widens: admitsMoreOrigins,
	},
	{
		Name:    "shoal.edge",
		Choices: trueOrFalse,
		Default: "Depends on the routing labels",
		Summary: "`false` hides the service and its [Traefik labels](edge.md#traefiks-labels) from the edge; `true` " +
			"lets the edge reach a service without a route",
		Part: PartRouteSwitches,
	},
	{
		Name:    "shoal.dns",
		Values:  "List of names and wildcards",
		Summary: "Points these names at the swarm in a [DNS zone](../guides/high-availability.md) while a task runs",
	},
	{
		Name:    "shoal.publish.address",
		Values:  "List of addresses and subnets",
		Default: "All",
		Summary: "[Publishes ports](../guides/networks.md#publish-on-some-addresses-only) only on these " +
			"addresses of the nodes",
		Part: PartBindAddresses,
	},
	{
		Name:    "shoal.publish.address.PORT",
		Values:  "List of addresses and subnets",
		Default: "`shoal.publish.address`",
		Summary: "Sets the addresses for [one port or range](../guides/networks.md#publish-on-some-addresses-only), " +
			"such as `8071` or `8000-8010/udp`",
		Part: PartBindAddresses,
	},
	{
		Name:    "shoal.publish.from",
		Values:  "`any`, `none`, or a list of addresses, subnets, `private` and `cloudflare`",
		Default: "`any`",
		Summary: "The [IP allowlist](../guides/networks.md#ports-with-an-ip-allowlist) of the published ports",
		Part:    PartAllowlists,
	},
	{
		Name:    "shoal.publish.from.PORT",
		Values:  "As for `shoal.publish.from`",
		Default: "`shoal.publish.from`",
		Summary: "The IP allowlist of one port or range",
		Part:    PartAllowlists,
	},
	{
		Name:    "shoal.egress",
		Values:  "`any`, `none`, or a list of `public` and subnets with optional ports",
		Default: "`any`",
		Summary: "Limits the tasks' [outbound access](../guides/networks.md#restrict-outbound-connections)",
		Part:    PartEgress,
	},
	{
		Name:    "shoal.publish.masquerade",
		Choices: trueOrFalse,
		Default: "`false`",
		Summary: "Tasks see [the receiving node's address](../guides/networks.md#load-balancing-and-sticky-sessions) " +
			"instead of the client's",
		Part: PartPortOptions,
	},
	{
		Name:    "shoal.sticky",
		Choices: trueOrFalse,
		Default: "`false`",
		Summary: "Connections from one address reach [the same " +
			"task](../guides/networks.md#load-balancing-and-sticky-sessions), but not through the edge",
	},
	{
		Name:    "shoal.balancer",
		Choices: trueOrFalse,
		Default: "Ports whose number you chose",
		Summary: "Puts all or none of the ports on an [external load " +
			"balancer](../guides/networks.md#load-balancing-and-sticky-sessions)",
		Part:   PartPortLimits,
		Widens: stopsOptingOut,
	},
}

var taskLabels = []LabelInfo{
	{
		Name:    "shoal.together",
		Values:  "A name",
		Summary: "A stack's services that have the same value [run on one node](compose.md#services-on-one-node)",
	},
	{
		Name:    "shoal.volumes-from",
		Values:  "List of `SERVICE[:ro]`",
		Summary: "Set by a deploy for `volumes_from`",
	},
	{
		Name:    "shoal.container-name",
		Values:  "A name",
		Summary: "Set by a deploy for `container_name`. Commands such as `shoal exec` accept this name",
	},
	{
		Name: "shoal.depends-on",
		Values: "List of `SERVICE[:CONDITION]`, with `service_started`, `service_healthy` or " +
			"`service_completed_successfully`",
		Summary: "The first tasks [wait for these services](../guides/deploy.md#start-order)",
	},
	{
		Name:    LabelRestartsWith,
		Values:  "List of services",
		Summary: "Set by a deploy for `restart: true` in `depends_on`. A restart of these services includes this one",
	},
	{
		Name:    "shoal.data",
		Choices: []string{"follow", "any"},
		Default: "The swarm's label",
		Summary: "With `follow`, tasks [stay on the node of their volumes](../guides/volumes.md). With `any`, they " +
			"can run on any node",
	},
	{
		Name:    LabelCompatible,
		Choices: trueOrFalse,
		Default: "`false`",
		Summary: "`true` says that each version can read the files of the others, so a [failed " +
			"release](deploy-rules.md#going-back) goes back whatever it has written",
	},
	{
		Name:    "shoal.data.overlap",
		Choices: trueOrFalse,
		Default: "`false`",
		Summary: "`true` lets two tasks [write to one volume](../guides/rolling-updates.md#services-with-volumes) " +
			"at once, which destroys a database. It makes a routed service `start-first`, and implies " +
			"`shoal.data.compatible`",
	},
	{
		Name:    "shoal.rebalance",
		Choices: []string{"auto", "manual"},
		Default: "`manual`",
		Summary: "`auto` [moves tasks](../guides/services.md#rebalancing) of a replicated service when a node joins " +
			"or returns",
	},
	{
		Name:    "shoal.devices",
		Values:  "List of `HOST[:CONTAINER[:PERMISSIONS]]`",
		Summary: "Gives tasks [devices of their node](../guides/services.md); needs `shoal.allow-privileged`",
	},
	{
		Name:    "shoal.device-rules",
		Values:  "List of rules such as `c 188:* rwm`",
		Summary: "Lets tasks open those [devices of their node](../guides/services.md); needs `shoal.allow-privileged`",
	},
	{
		Name:    "shoal.privileged",
		Choices: trueOrFalse,
		Default: "`false`",
		Summary: "Runs [privileged tasks](../guides/services.md); needs `shoal.allow-privileged`",
	},
	{
		Name:   "shoal.image.check",
		Values: "An interval of at least `10s`, or a [schedule](services.md#schedules)",
		Summary: "When to look for a [newer image](../guides/images.md#automatic-image-updates-for-tags) of the " +
			"service's tag",
	},
	{
		Name:    "shoal.image.action",
		Choices: []string{"update", "notify"},
		Default: "`update`",
		Summary: "`update` deploys a newer image; `notify` only raises the alert `image-newer`",
	},
	{
		Name:    "shoal.ready.http",
		Values:  "Container ports, such as `80,8000`",
		Default: "Those with `app_protocol: http`",
		Summary: "Ports that a deploy [requests](deploy-rules.md#readiness) although they have no route",
	},
	{
		Name:    "shoal.ready.path",
		Values:  "A path, or `off`",
		Default: "The route's path",
		Summary: "What a deploy [requests](deploy-rules.md#readiness) from the tasks behind a route",
	},
	{
		Name:    "shoal.ready.port",
		Choices: trueOrFalse,
		Default: "`true`",
		Summary: "With `false`, a task counts as ready although nothing listens on its routed or published ports",
	},
	{
		Name:    "shoal.ready.timeout",
		Values:  "`1s` to `24h`",
		Default: "`10m`",
		Summary: "How long a task may take to pass its health check, to listen on its ports and to answer its routes",
	},
	{
		Name:    "shoal.queue.timeout",
		Values:  "`1s` to `2m`, or `off`",
		Default: "`30s`",
		Summary: "How long new connections [wait](../guides/rolling-updates.md#requests-wait-for-a-single-replica) " +
			"while Shoal replaces the service's last ready task",
	},
	{
		Name:    "shoal.sleep-after",
		Values:  "`10s` to `30d`, or `off`",
		Default: "`off`",
		Summary: "The service [sleeps](../guides/scaling.md#sleep-scale-to-zero) when its stack has not been used " +
			"for this long, and the next request wakes it",
	},
	{
		Name:    "shoal.canary",
		Values:  "0 to 100",
		Default: "`0`",
		Summary: "How many [canaries](../guides/rolling-updates.md#canaries) try a new version before the other " +
			"tasks get it. Not available for jobs, global services, host ports or writable volumes",
	},
	{
		Name:    "shoal.canary.share",
		Values:  "`0.1%` to `50%`",
		Default: "Their share of the tasks, up to `50%`",
		Summary: "The share of the edge's requests that the canaries get",
	},
	{
		Name:    "shoal.canary.promote",
		Values:  "A duration, `manual`",
		Default: "`5m`",
		Summary: "How long the canaries must succeed before the update continues",
	},
	{
		Name:    "shoal.logs.keep",
		Choices: trueOrFalse,
		Default: "`true`",
		Summary: "`false` deletes the [logs](../guides/logs-and-metrics.md#search-logs) of new tasks together with " +
			"their containers",
	},
	{
		Name:    "shoal.alert",
		Choices: []string{"on", "off"},
		Default: "`on`",
		Summary: "`off` exempts the service from all [alert rules](../guides/alerts.md)",
	},
}

var scheduleLabels = []LabelInfo{
	{
		Name:    "shoal.schedule",
		Values:  "Five cron fields, or a shorthand such as `@daily` or `@every 1h`",
		Summary: "When the job runs",
	},
	{
		Name:    "shoal.schedule.timezone",
		Values:  "A zone such as `Europe/Berlin`",
		Default: "`UTC`",
		Summary: "Time zone of the schedule",
	},
	{
		Name:    "shoal.schedule.concurrency",
		Choices: []string{"forbid", "replace"},
		Default: "`forbid`",
		Summary: "If a run is still active, `forbid` skips the new run, and `replace` stops the old run",
	},
	{
		Name:    "shoal.schedule.deadline",
		Values:  "A duration",
		Default: "`1h`",
		Summary: "How late a run may start",
	},
	{
		Name:    "shoal.schedule.suspend",
		Choices: trueOrFalse,
		Default: "`false`",
		Summary: "Suspends the schedule",
	},
}

var autoscaleLabels = []LabelInfo{
	{
		Name:    "shoal.autoscale.max",
		Values:  "1 to 10,000",
		Summary: "Maximum number of replicas; turns autoscaling on",
	},
	{
		Name:    "shoal.autoscale.min",
		Values:  "1 to the maximum",
		Default: "1",
		Summary: "Minimum number of replicas",
	},
	{
		Name:    "shoal.autoscale.cpu",
		Values:  "1 to 10,000",
		Summary: "Target for CPU, in percent of the reservation or else the limit",
	},
	{
		Name:    "shoal.autoscale.memory",
		Values:  "1 to 10,000",
		Summary: "Target for memory, in percent of the reservation or else the limit",
	},
	{
		Name:    "shoal.autoscale.connections",
		Values:  "Above 0, up to 1,000,000",
		Summary: "Target for each task's new connections per second through the routing mesh",
	},
	{
		Name:    "shoal.autoscale.up-window",
		Values:  "`0s` to `1h`",
		Default: "`0s`",
		Summary: "How long demand must stay high before replicas are added",
	},
	{
		Name:    "shoal.autoscale.down-window",
		Values:  "`0s` to `1h`",
		Default: "`5m`",
		Summary: "How long demand must stay low before replicas are removed",
	},
	{
		Name:    "shoal.autoscale.up-step",
		Values:  "1 to 10,000",
		Default: "The current count, at least 4",
		Summary: "Maximum number of replicas added every 15 s",
	},
	{
		Name:    "shoal.autoscale.down-step",
		Values:  "1 to 10,000",
		Default: "Unlimited",
		Summary: "Maximum number of replicas removed every 15 s",
	},
	{
		Name:    "shoal.autoscale.tolerance",
		Values:  "0 to below 1",
		Default: "0.1",
		Summary: "Relative deviation that still counts as on target",
	},
}

var containerLabels = []LabelInfo{
	{
		Name:   "shoal.pre-start",
		Values: "A JSON list of hooks",
		Summary: "Migrations and other commands that run once, each in its own container, before the tasks are " +
			"updated",
	},
	{
		Name:    "shoal.post-start",
		Values:  "A JSON list of hooks",
		Summary: "Commands that run in each task's container before it counts as running",
	},
	{
		Name:    "shoal.pre-stop",
		Values:  "A JSON list of hooks",
		Summary: "Commands that run in each task's container before its stop signal",
	},
	{
		Name:   "shoal.network-of",
		Values: "A service of the stack",
		Summary: "Runs tasks [in the network](compose.md#services-on-one-node) of that service's task on the same " +
			"node",
	},
	{
		Name:    "shoal.pid-of",
		Values:  "A service of the stack",
		Summary: "Runs tasks in the process namespace of that service's task on the same node",
	},
	{
		Name:    "shoal.pid",
		Choices: []string{"host"},
		Summary: "Runs tasks in the process namespace of their node",
	},
	{
		Name:    "shoal.ipc",
		Choices: []string{"host"},
		Summary: "Runs tasks in the IPC namespace of their node, and with its `/dev/shm`",
	},
	{
		Name:    "shoal.runtime",
		Values:  "A runtime of the nodes",
		Summary: "Runs tasks with that [OCI runtime](runtimes.md). A task fails on a node that lacks the runtime",
	},
	{
		Name:    "shoal.cpu-shares",
		Values:  "A number",
		Summary: "The weight of each task when CPUs are scarce. Other containers have 1024",
	},
	{
		Name:    "shoal.cpuset",
		Values:  "A list such as `0-2,5`",
		Summary: "Runs tasks only on these CPUs of their node",
	},
	{
		Name:    "shoal.cpu-quota",
		Values:  "Microseconds",
		Summary: "The CPU time that each task may use in one period",
	},
	{
		Name:    "shoal.cpu-period",
		Values:  "Microseconds",
		Summary: "The length of that period, by default 100000",
	},
	{
		Name:   "shoal.gpus",
		Values: "`all`, a number, or `device=` and a list of indexes, UUIDs or CDI names",
		Summary: "Runs tasks on nodes with these [GPUs](../guides/services.md#gpus), and gives each task access to " +
			"the GPUs",
	},
}
