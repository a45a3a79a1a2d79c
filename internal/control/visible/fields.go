package visible

import (
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
)

// publicFields lists, by type, the fields that everybody gets who sees the record. None is a setting that can hold a
// password, or one of a host. A type that is not listed is left empty.
var publicFields = map[string]string{
	"swarm.Meta":        "Version CreatedAt UpdatedAt",
	"swarm.Version":     "Index",
	"swarm.Annotations": "Name",

	"swarm.Service":           "ID Meta Spec PreviousSpec Endpoint UpdateStatus ServiceStatus JobStatus",
	"swarm.Endpoint":          "Spec Ports VirtualIPs",
	"swarm.EndpointVirtualIP": "NetworkID Addr",
	"swarm.UpdateStatus":      "State StartedAt CompletedAt Message",
	"swarm.ServiceStatus":     "RunningTasks DesiredTasks CompletedTasks",
	"swarm.JobStatus":         "JobIteration LastExecution",

	"swarm.ServiceSpec":       "Annotations TaskTemplate Mode UpdateConfig RollbackConfig EndpointSpec",
	"swarm.ServiceMode":       "Replicated Global ReplicatedJob GlobalJob",
	"swarm.ReplicatedService": "Replicas",
	"swarm.ReplicatedJob":     "MaxConcurrent TotalCompletions",
	"swarm.UpdateConfig":      "Parallelism Delay FailureAction Monitor MaxFailureRatio Order",
	"swarm.EndpointSpec":      "Mode Ports",
	"swarm.PortConfig":        "Name Protocol TargetPort PublishedPort PublishMode",

	"swarm.TaskSpec":                "ContainerSpec Resources RestartPolicy Placement Runtime",
	"swarm.ContainerSpec":           "Image TTY", // a client needs TTY to read logs
	"swarm.ResourceRequirements":    "Limits Reservations",
	"swarm.Limit":                   "NanoCPUs MemoryBytes Pids",
	"swarm.Resources":               "NanoCPUs MemoryBytes GenericResources",
	"swarm.GenericResource":         "NamedResourceSpec DiscreteResourceSpec",
	"swarm.NamedGenericResource":    "Kind Value",
	"swarm.DiscreteGenericResource": "Kind Value",
	"swarm.RestartPolicy":           "Condition Delay MaxAttempts Window",
	"swarm.Placement":               "Constraints Preferences MaxReplicas Platforms",
	"swarm.PlacementPreference":     "Spread",
	"swarm.SpreadOver":              "SpreadDescriptor",
	"swarm.Platform":                "Architecture OS",

	"swarm.Task": "ID Meta Annotations Spec ServiceID Slot NodeID Status DesiredState NetworksAttachments " +
		"JobIteration",
	"swarm.TaskStatus":        "Timestamp State Message Err ContainerStatus PortStatus",
	"swarm.ContainerStatus":   "ContainerID ExitCode",
	"swarm.PortStatus":        "Ports",
	"swarm.NetworkAttachment": "Network Addresses",
	"swarm.Network":           "ID Spec",
	"swarm.NetworkSpec":       "Annotations Ingress",

	"swarm.Secret":     "ID Meta Spec",
	"swarm.SecretSpec": "Annotations",
	"swarm.Config":     "ID Meta Spec",
	"swarm.ConfigSpec": "Annotations",

	"network.Inspect":    "Network",
	"network.Network":    "Name ID Created Scope Driver EnableIPv4 EnableIPv6 IPAM Internal Attachable Ingress",
	"network.IPAM":       "Driver Config",
	"network.IPAMConfig": "Subnet IPRange Gateway",

	"swarm.Node":            "ID Description Status",
	"swarm.NodeDescription": "Hostname Platform",
	"swarm.NodeStatus":      "State",

	"system.Info":            "ServerVersion OSType Architecture Swarm",
	"swarm.Info":             "NodeID LocalNodeState ControlAvailable",
	"system.VersionResponse": "Platform Version APIVersion MinAPIVersion Os Arch GoVersion GitCommit BuildTime",
	"system.PlatformInfo":    "Name",

	"shoalapi.Steps":       "Held WaitsFor BlockedBy Steps",
	"shoalapi.Step":        "Number SpecVersion Task Node State Started Ended Waiting Failure ExitCode",
	"shoalapi.JobSchedule": "ServiceID ServiceName Schedule Timezone Concurrency Deadline Suspended Next Runs",
	"cluster.JobRun":       "Run Scheduled StartedAt EndedAt Result Reason",
	"shoalapi.ServiceScale": "ServiceID ServiceName Min Max CPU Memory Connections UpWindow DownWindow Tolerance " +
		"Replicas Wanted Why ChangedAt Decisions",
	"cluster.ScaleDecision": "At From To Reason",
	"shoalapi.FileVersion":  "ID Name Version Current Retired Rotated Meta Services",

	"cluster.CanaryProgress": "Canary Standing Running PromoteAfter Message",
	"cluster.Canary":         "StartedAt Tasks Share Promotion",
	"verdict.Standing":       "Canary Old SlowAbove Failure Watched Stopped Why NoEdge",
	"verdict.Side":           "Requests Errors Refusals Timed Slow",

	"cluster.Explanation": "ServiceID ServiceName Rebalancing RebalanceNote Waiting Failures Data Image RolledBack " +
		"Canary Findings Sleep",
	"cluster.Finding":      "Kind Message IsOverdue TaskID IsOutdated WasRolledBack",
	"cluster.WaitingTasks": "Reason Tasks",
	"cluster.TaskFailures": "NodeID Hostname State Err ExitCode Count Last LastTask",

	"cluster.EdgeStatus": "Enabled Nodes Routes",
	"cluster.EdgeNode":   "ID Hostname Problem",
	"cluster.EdgeRoute": "Host Path Service Port Running Desired Certificate NotAfter " +
		"CertificateSource NextOrder Issuer RequiresSignIn HasOpenPaths InMaintenance",

	"cluster.VolumeStatus": "ID Name Ref Home HomeID Epoch Size UsedBy Settings Lost MayWrite Copies Aside Moving " +
		"LastMove Problems Backup Services",
	"cluster.VolumeSettings": "Copies Every Freeze RecoverAfter Checkpoint Backup",
	"cluster.BackupSettings": "Place Schedule Keep Live",
	"cluster.Retention":      "Hours Days Weeks Months Years",
	"cluster.CopyStatus":     "Node NodeID Down At",
	"cluster.AsideStatus":    "AsideData Node Diverged",
	"cluster.AsideData":      "Name Epoch Size",
	"cluster.MoveStatus":     "VolumeMove Node Pause",
	"cluster.VolumeMove":     "ID To Source Step Since Requested LostCheckpoints Err",
	"cluster.VolumeProblem":  "Kind Text",
	"cluster.BackupState":    "Place Epoch Since Answered ID Paused Needs Froze MaxSize Saved Tested Pruned",
	"cluster.BackupOutcome":  "At Err",

	"shoalapi.Policy":        "PolicySpec Version Used Services Warnings",
	"shoalapi.PolicyService": "Name Stack Tasks Used Outside Granted Withdrawn",
	"cluster.PolicySpec":     "Stacks Default Total Constraints Hosts Ports Egress HostPaths",
	"cluster.Amounts":        "NanoCPUs MemoryBytes Pids",

	"shoalapi.Stack": "Unmigrated Reminders Sleep TakesSubmissions SupportsSafeDeploys IsProtected " +
		"Revisions RollbackTarget Stages Services ChangesByHand Maintenance Timeline Alerts",
	"shoalapi.TimelineEntry":    "Kind Name At Revision Summary Volumes EndsAt IsChosen",
	"shoalapi.RestoredVolume":   "Name Node Source At Size",
	"shoalapi.StackMaintenance": "IsOn Since By HasOwnPage RetryAfter",
	"shoalapi.StackSleep":       "State Services After Since Cause Reason Trouble",
	"shoalapi.HandChange":       "Service Kind Setting Replicas Image IsKept IsDown Who At",
	"shoalapi.StackRevision":    "Outcome CreatedAt Services Files Commit",
	"shoalapi.Verdict":          "ID Name Stack Intent Health State Problem Cause Rule Running Wanted",
	"intent.Intent":             "Reason Until Trouble IsInMaintenance",
	"shoalapi.Stage":            "Name Services State",
	"shoalapi.StackService": "Name ID Verdict State Reason Findings EarlyFindings IsDown WaitsFor Revision Ports " +
		"Steps Canary RequiresSignIn HasOpenPaths Outage BlockedRoutes",
	"shoalapi.Outage": "Length Patience",
	"cluster.Outcome": "Number ID Origin State Service WentBack Stayed Working Migrated WasLive WasWritten " +
		"KeptRestrictions SetAside Connected LeftDataAlone OtherWriters",

	"shoalapi.Preview": "Preview Status URLs EndsAt Login Public",
	"cluster.Preview":  "ID Meta Parent Name Domain Branch Copied State Left",

	"shoalapi.Following": "Stack Spec Owner Status PreviewOf Stopped Paused Hook Attempts",
	"cluster.FollowSpec": "URL Ref Files EnvFiles Profiles Secret HookSecret HostKey Unfenced Build Previews WithData " +
		"ConfirmHostKey RequireVariables Report ReportSecret ReportURL",
	"cluster.FollowStatus":  "Tried Starts Changed HostKey Unreachable UnreachableSince Skipped OfferedHostKey",
	"cluster.FollowResult":  "Commit State At",
	"cluster.FollowAttempt": "ID StartedAt Result MissingVariables NeedsAllow",
	"cluster.Commit":        "ID Subject",

	"cluster.AlertList":    "Now Alerts Warnings",
	"cluster.AlertStatus":  "AlertInfo SilencedBy",
	"cluster.AlertInfo":    "ID Rule Subject Level What Why Since FiredAt EndedAt ClearedAt Outcome",
	"cluster.AlertSubject": "Kind ID Name Stack",
	"cluster.Silence":      "ID Meta Spec Until",
	"cluster.SilenceSpec":  "Rule Stack Service Node For Why",
	"cluster.Audit":        "ID Meta Who Via Action Object Name Stack Detail",
}

// Public returns a response that is the same for all who see its record: whole for an admin, else its public fields.
func Public[T any](v View, response T) T {
	if v.isWhole {
		return response
	}
	return onlyPublic(response)
}

// onlyPublic returns a deep copy of a value with nothing but its publicFields.
func onlyPublic[T any](value T) (out T) {
	copyPublic(reflect.ValueOf(&out).Elem(), reflect.ValueOf(&value).Elem())
	return out
}

func copyPublic(to, from reflect.Value) {
	switch from.Kind() {
	case reflect.Map, reflect.Interface: // nobody has listed what they hold
	case reflect.Pointer:
		if !from.IsNil() {
			to.Set(reflect.New(from.Type().Elem()))
			copyPublic(to.Elem(), from.Elem())
		}
	case reflect.Slice:
		if !from.IsNil() {
			to.Set(reflect.MakeSlice(from.Type(), from.Len(), from.Len()))
		}
		for i := range from.Len() {
			copyPublic(to.Index(i), from.Index(i))
		}
	case reflect.Struct:
		copyPublicFields(to, from)
	default:
		to.Set(from)
	}
}

func copyPublicFields(to, from reflect.Value) {
	switch from.Type() {
	case reflect.TypeFor[time.Time](), reflect.TypeFor[netip.Addr](), reflect.TypeFor[netip.Prefix]():
		to.Set(from)
		return
	}

	for _, i := range publicIndexes(from.Type()) {
		copyPublic(to.Field(i), from.Field(i))
	}
}

// indexCache holds the results of publicIndexes, by type. A lookup by name takes longer than the copy.
var indexCache sync.Map

// publicIndexes returns the positions of a struct's publicFields.
func publicIndexes(t reflect.Type) (indexes []int) {
	if cached, ok := indexCache.Load(t); ok {
		return cached.([]int)
	}

	names := strings.Fields(publicFields[t.String()])
	for field := range t.Fields() {
		if slices.Contains(names, field.Name) {
			indexes = append(indexes, field.Index[0])
		}
	}

	indexCache.Store(t, indexes)
	return indexes
}
