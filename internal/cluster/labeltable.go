package cluster

import "slices"

// LabelInfo describes one of Shoal's labels. Its texts are Markdown, with links relative to docs/reference.
type LabelInfo struct {
	// Name is the label's key. It ends with [LabelPortPlaceholder] if the user appends a port or a range.
	Name string
	// On lists the objects on which the label has an effect, unless its group says so.
	On []LabelPlace
	// Choices lists the values of a label that has only a few. Values describes the values of any other label.
	Choices []string
	Values  string
	// Default describes what applies without the label, if anything does.
	Default string
	// Summary says what the label does. Its first link leads to the label's guide.
	Summary string
	// Part is set for a service's label that says who can reach the service, or what it can reach.
	Part ExposurePart
	// Widens reports whether the value after admits more than the value before, where "" is a label that is not set. It
	// is nil if the two values are not enough to decide.
	Widens func(before, after string) bool
}

// LabelPortPlaceholder stands for the port or range at the end of a label's name.
const LabelPortPlaceholder = ".PORT"

// LabelGroup is a section of the label reference.
type LabelGroup struct {
	Title string
	// On is the object that carries all of the group's labels. If it is empty, each label names its own objects.
	On LabelPlace
	// IsManaged means that Shoal sets the labels, so editors do not offer them.
	IsManaged bool
	Labels    []LabelInfo
}

// LabelsOn returns the group's labels that have an effect on this kind of object.
func (g LabelGroup) LabelsOn(place LabelPlace) (labels []LabelInfo) {
	for _, label := range g.Labels {
		if g.On == place || slices.Contains(label.On, place) {
			labels = append(labels, label)
		}
	}
	return labels
}

// LabelTable returns all of Shoal's labels. The warnings about misspelled labels, the label reference and the schema
// of Compose files come from this table; run `go generate ./docs` after changing it.
//
// The table does not say which labels operators may set. Package roles does, so that a new label requires the admin
// role by default.
func LabelTable() []LabelGroup {
	return []LabelGroup{
		{Title: "Traffic", On: OnService, Labels: trafficLabels},
		{Title: "Tasks", On: OnService, Labels: taskLabels},
		{Title: "Schedules", On: OnService, Labels: scheduleLabels},
		{Title: "Autoscaling", On: OnService, Labels: autoscaleLabels},
		{Title: "On a service's containers", On: OnContainer, Labels: containerLabels},
		{Title: "On a volume", On: OnVolume, Labels: volumeLabels},
		{Title: "On the swarm", On: OnSwarm, Labels: swarmLabels},
		{Title: "On other objects", Labels: otherLabels},
		{Title: "Set by Shoal", IsManaged: true, Labels: managedLabels},
	}
}

var trueOrFalse = []string{"true", "false"}

var volumeLabels = []LabelInfo{
	{
		Name:    "shoal.copies",
		Values:  "0 to 8",
		Default: "0",
		Summary: "Number of other nodes that keep [a volume replica](../guides/volumes.md#volume-replication). An " +
			"explicit `0` turns off the warning that only the task's other volumes are replicated",
	},
	{
		Name:    "shoal.every",
		Values:  "`1s` to a year",
		Default: "`5m`, or less with `shoal.recover-after`",
		Summary: "How often Shoal refreshes the replicas",
	},
	{
		Name:    "shoal.freeze",
		Values:  "Up to `2m`. With `shoal.recover-after`: `20s`, or a third of a value below `30s`",
		Default: "`2s`",
		Summary: "Longest time that containers [are paused](volumes.md#the-pause-for-a-consistent-snapshot) for a " +
			"snapshot",
	},
	{
		Name:    "shoal.checkpoint",
		Values:  "A duration, `0`",
		Default: "`24h`, if the checkpoint is cheap",
		Summary: "Requires a [checkpoint](../guides/undo-a-release.md) before each migration or new image, and keeps " +
			"it for this long",
	},
	{
		Name:    "shoal.recover-after",
		Values:  "A duration from `10s`, `never`",
		Default: "`never`",
		Summary: "How long the volume's node may be down before [a replica takes " +
			"over](../guides/volumes.md#automatic-failover); needs `shoal.copies`",
	},
	{
		Name:    "shoal.backup",
		Values:  "`PLACE [CRON_TZ=ZONE] [CRON]`, `none`",
		Default: "`none`",
		Summary: "The repository (`PLACE`) and schedule for [backups](../guides/backups.md). The default schedule " +
			"is daily at 02:00 UTC",
	},
	{
		Name:    "shoal.keep",
		Values:  "Such as `72h,7d,4w,12m,3y`, or `all`",
		Default: "`all`",
		Summary: "How many hourly, daily, weekly, monthly and yearly backups Shoal keeps",
	},
	{
		Name:    "shoal.before",
		Values:  "A shell command",
		Summary: "Runs in the volume's task before each backup",
	},
	{
		Name:    "shoal.before-in",
		Values:  "A service",
		Default: "The only service that mounts the volume",
		Summary: "The service in which `shoal.before` runs",
	},
	{
		Name:    "shoal.live",
		Choices: trueOrFalse,
		Default: "`false`",
		Summary: "Backs up the volume directly, without a snapshot",
	},
}

var swarmLabels = []LabelInfo{
	{
		Name:    "shoal.allow-privileged",
		Choices: trueOrFalse,
		Default: "`false`",
		Summary: "Lets services ask for [devices and privileges](../guides/services.md)",
	},
	{
		Name:    "shoal.data",
		Choices: []string{"follow", "any"},
		Default: "`follow`, but see [upgrading](../guides/upgrading.md)",
		Summary: "The default for [services with volumes](../guides/volumes.md)",
	},
	{
		Name:    "shoal.encrypt",
		Choices: []string{"true", "false", "preparing"},
		Default: "`true` if the swarm began on a public address",
		Summary: "[Encrypts all networks](../guides/networks.md). `true` also converts existing networks, and the " +
			"label shows `preparing` meanwhile. `false` affects only new networks. An update without the label " +
			"keeps the current value",
	},
	{
		Name:    "shoal.floating-address",
		Values:  "List of up to 8 addresses",
		Summary: "[Floating IP addresses, which the leader holds](../guides/high-availability.md#floating-ip-address)",
	},
	{
		Name:    "shoal.max-replicas",
		Values:  "Up to 1,000,000; 0 for the default",
		Default: "See [limits](limits.md)",
		Summary: "Maximum number of tasks of one service",
	},
	{
		Name:   "shoal.public-address",
		Values: "IP address or host name",
		Summary: "The floating IP or load balancer that deploys, DNS advice and restores name. `shoal cloud` sets " +
			"it, and a restore drops it",
	},
	{
		Name:    "shoal.share-images",
		Choices: trueOrFalse,
		Default: "`true`",
		Summary: "Lets nodes get plain tags and the images of registries [from each " +
			"other](../guides/images.md#how-nodes-share-images)",
	},
}

var otherLabels = []LabelInfo{
	{
		Name:    "shoal.alert",
		On:      []LabelPlace{OnNode},
		Choices: []string{"on", "off"},
		Default: "`on`",
		Summary: "`off` exempts the node from all [alert rules](../guides/alerts.md)",
	},
	{
		Name:    "shoal.builder",
		On:      []LabelPlace{OnNode},
		Choices: trueOrFalse,
		Summary: "`true` makes it the node that [builds stacks](../guides/images.md#which-node-builds), `false` " +
			"keeps builds off it",
	},
	{
		Name:   "shoal.meets",
		On:     []LabelPlace{OnNode},
		Values: "Constraints, separated by commas",
		Summary: "The node satisfies these constraints regardless of its name, role and labels. [A " +
			"restore](../guides/backups.md) sets the label for the nodes that it replaces",
	},
	{
		Name:   "shoal.instance",
		On:     []LabelPlace{OnEngine},
		Values: "The machine's ID",
		Summary: "Marks a machine that [its group at AWS](../guides/cloud.md) replaces. A node without the label is " +
			"never removed for being down",
	},
	{
		Name:    "shoal.shared",
		On:      []LabelPlace{OnNetwork, OnSecret, OnConfig, OnService, OnVolume},
		Choices: trueOrFalse,
		Default: "`false`",
		Summary: "Shares the object with the [operators of other stacks](../guides/team.md#what-an-admin-can-share)",
	},
}

var managedLabels = []LabelInfo{
	{
		Name:    "shoal.stack.revision",
		On:      []LabelPlace{OnConfig},
		Values:  "A number",
		Summary: "The config holds this [revision of a stack](../guides/deploy.md#history-and-rollback)",
	},
	{
		Name:    "shoal.kept",
		On:      []LabelPlace{OnSecret},
		Choices: []string{KeptForVolumes, KeptForOtherData},
		Summary: "The [removal of its stack](../guides/deploy.md#remove-a-stack) has kept the secret for its data",
	},
	{
		Name:   "shoal.keeps",
		On:     []LabelPlace{OnConfig},
		Values: "List of IDs",
		Summary: "Keeps these versions of secrets and configs, and these images, so that the revision can be " +
			"restored",
	},
	{
		Name:   "shoal.takeover",
		On:     []LabelPlace{OnService, OnConfig, OnVolume},
		Values: "JSON; a step; a name",
		Summary: "On a service, the state before [a takeover](../guides/moving.md) stopped it. On a config, the " +
			"step that the takeover has reached. On a volume, the name of the volume whose unfinished copy or old " +
			"data it holds",
	},
	{
		Name:    "shoal.reading",
		On:      []LabelPlace{OnService},
		Choices: []string{"compose"},
		Summary: "The stack has this [compatibility mode](compose.md#compatibility-modes); without the " +
			"label it has `swarm`",
	},
	{
		Name:    "shoal.earlier-rules",
		On:      []LabelPlace{OnService},
		Choices: []string{"true"},
		Summary: "The service has not been deployed since version 0.4, so [its next deploy](../guides/upgrading.md) " +
			"is refused if a volume or a secret's value would change",
	},
	{
		Name:   "shoal.scrub",
		On:     []LabelPlace{OnService},
		Values: "A stack",
		Summary: "Marks the job that scrubs the data of that " +
			"[preview](../guides/previews.md#previews-with-production-data)",
	},
	{
		Name:   "shoal.policy",
		On:     []LabelPlace{OnService},
		Values: "A list",
		Summary: "The settings that its stack's [policy](../guides/policies.md) has added, and that the next policy " +
			"replaces",
	},
	{
		Name:    "shoal.host-paths",
		On:      []LabelPlace{OnContainer},
		Values:  "A list",
		Summary: "The [granted host paths](../guides/policies.md#grant-a-host-path) that the container mounts",
	},
	{
		Name:    "shoal.canary-task",
		On:      []LabelPlace{OnTask},
		Choices: []string{"true"},
		Summary: "The task is a canary, and does not count as a replica",
	},
	{
		Name:    "shoal.side",
		On:      []LabelPlace{OnTask},
		Values:  "`pre-start.NUMBER`, `run`",
		Summary: "The task is a pre-start hook or a one-off command, and does not count as a replica",
	},
	{
		Name:   "shoal.fill",
		On:     []LabelPlace{OnVolume},
		Values: "The target of an image mount",
		Summary: "Set by a deploy for [a lasting " +
			"folder](deploy-rules.md#files)",
	},
	{
		Name:   LabelImported,
		On:     []LabelPlace{OnVolume},
		Values: "`true`",
		Summary: "Set by a deploy that has sent [a lasting " +
			"folder](../guides/files.md#move-a-project-with-its-data) to its node before any task",
	},
	{
		Name:   "shoal.mode",
		On:     []LabelPlace{OnVolume},
		Values: "An octal mode",
		Summary: "The mode of the volume that [a relative source " +
			"becomes](deploy-rules.md#files)",
	},
	{
		Name:   "shoal.owner",
		On:     []LabelPlace{OnVolume},
		Values: "`UID:GID`",
		Summary: "Owns the top folder of the empty volume that [a relative source " +
			"becomes](deploy-rules.md#files)",
	},
	{
		Name:    "shoal.ending",
		On:      []LabelPlace{OnEngine},
		Values:  "A time in RFC 3339",
		Summary: "The machine is about to end [at AWS](../guides/cloud.md), so its node is retired",
	},
	{
		Name:   "shoal.readmit",
		On:     []LabelPlace{OnNode},
		Values: "`TIME[,ADDRESS]`",
		Summary: "Until this time, the worker may [replace its expired " +
			"certificate](swarm.md#node-certificates) once. `shoal node readmit` sets the label",
	},
}
