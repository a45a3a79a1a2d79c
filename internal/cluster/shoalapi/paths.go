package shoalapi

import (
	"net/url"
	"strings"
)

// Prefix begins the path of every route that Shoal adds. Its version is the only one that applies to them.
const Prefix = "/shoal/v1"

// Pattern is a path with the variable {id}, which stands for an object's ID or name.
type Pattern string

// For returns the path of the object with this ID or name.
func (p Pattern) For(ref string) string {
	return strings.Replace(string(p), "{id}", url.PathEscape(ref), 1)
}

// With returns p, which must have no query, with one parameter.
func (p Pattern) With(param, value string) Pattern {
	return p + "?" + Pattern(url.Values{param: {value}}.Encode())
}

// The swarm and its hosts.
const (
	PathSwarmHealth = Prefix + "/swarm/health"
	// PathSwarmBackup changes nothing but takes a POST, because proxies that offer a read-only view of the socket let
	// every GET pass.
	PathSwarmBackup   = Prefix + "/swarm/backup"
	PathBackupImages  = Prefix + "/swarm/backup/images"
	PathSwarmRestore  = Prefix + "/swarm/restore"
	PathBoot          = Prefix + "/boot"
	PathHostPath      = Prefix + "/host-path"
	PathReboot        = Prefix + "/reboot"
	PathSwarmAddress  = Prefix + "/swarm/address"
	PathFinishUpgrade = Prefix + "/swarm/finish-upgrade"
	// PathLevel returns a [LevelCheck] for a feature of the level in the parameter "needs".
	PathLevel        = Prefix + "/swarm/level"
	PathNetworkCheck = Prefix + "/networks/check"
	PathPorts        = Prefix + "/ports"
	PathDoctor       = Prefix + "/doctor"
	// PathTunnels returns a list of [Tunnel].
	PathTunnels = Prefix + "/tunnels"
)

// Services and jobs.
const (
	PathServiceExplain   Pattern = Prefix + "/services/{id}/explain"
	PathServiceRebalance Pattern = Prefix + "/services/{id}/rebalance"
	PathServiceAutoscale Pattern = Prefix + "/services/{id}/autoscale"
	PathServiceSchedule  Pattern = Prefix + "/services/{id}/schedule"
	PathServiceRun       Pattern = Prefix + "/services/{id}/run"

	PathSchedules = Prefix + "/schedules"
)

// Secrets and configs.
const (
	PathSecretRotate   Pattern = Prefix + "/secrets/{id}/rotate"
	PathSecretVersions Pattern = Prefix + "/secrets/{id}/versions"
	PathConfigRotate   Pattern = Prefix + "/configs/{id}/rotate"
	PathConfigVersions Pattern = Prefix + "/configs/{id}/versions"
)

// PathImages lists the images that the swarm keeps, those of one stack with the parameter "stack", and adds one.
const PathImages = Prefix + "/images"

// Dry runs.
const (
	PathDryRuns = Prefix + "/dryruns"
	// PathNodeDryRuns opens a dry run without records, for changes of a node's membership.
	PathNodeDryRuns = Prefix + "/dryruns/node"

	PathDryRun Pattern = Prefix + "/dryruns/{id}"
)

// The swarm's volumes.
const (
	PathVolumes        = Prefix + "/volumes"
	PathVolumeProgress = Prefix + "/volumes/progress"
	PathVolumeUpdate   = Prefix + "/volumes/update"
	PathVolumeAdopt    = Prefix + "/volumes/adopt"
	PathVolumeForget   = Prefix + "/volumes/forget"
	PathVolumeMove     = Prefix + "/volumes/move"
	PathVolumeRecover  = Prefix + "/volumes/recover"
	PathVolumeRestore  = Prefix + "/volumes/restore"
	PathVolumeCancel   = Prefix + "/volumes/cancel"
	PathVolumeBackup   = Prefix + "/volumes/backup"
)

// What would be lost with all machines, and the way back from a backup place.
const (
	PathBackupStatus  = Prefix + "/backup-status"
	PathRestorePlan   = Prefix + "/swarm/restore/plan"
	PathRestoreBegin  = Prefix + "/swarm/restore/begin"
	PathRestoreStatus = Prefix + "/swarm/restore/status"
)

// Backup places and what they hold. The variable is always a place.
const (
	PathPlaces      = Prefix + "/backup-places"
	PathPlaceCreate = Prefix + "/backup-places/create"
	PathPlaceUpdate = Prefix + "/backup-places/update"

	PathPlace        Pattern = Prefix + "/backup-places/{id}"
	PathPlaceBackups Pattern = Prefix + "/backups/{id}"
	// PathPlacePassword takes a POST for the same reason as [PathSwarmBackup].
	PathPlacePassword Pattern = Prefix + "/backups/{id}/password"
	PathPlaceSwarm    Pattern = Prefix + "/backups/{id}/swarm"
	PathPlaceImages   Pattern = Prefix + "/backups/{id}/images"
)

// The edge and DNS zones.
const (
	PathEdge        = Prefix + "/edge"
	PathEdgeEnable  = Prefix + "/edge/enable"
	PathEdgeDisable = Prefix + "/edge/disable"
	PathDNS         = Prefix + "/dns"
	PathDNSZones    = Prefix + "/dns/zones"

	PathDNSZone    Pattern = Prefix + "/dns/zones/{id}"
	PathDNSReclaim Pattern = Prefix + "/dns/names/{id}/reclaim"
)

// Logs, metrics and alerts.
const (
	PathLogs      = Prefix + "/logs"
	PathMetrics   = Prefix + "/metrics"
	PathAlerts    = Prefix + "/alerts"
	PathRules     = Prefix + "/alerts/rules"
	PathReceivers = Prefix + "/alerts/receivers"
	PathReminders = Prefix + "/alerts/reminders"
	PathSilences  = Prefix + "/alerts/silences"

	PathRule           Pattern = Prefix + "/alerts/rules/{id}"
	PathRuleUpdate     Pattern = Prefix + "/alerts/rules/{id}/update"
	PathReceiver       Pattern = Prefix + "/alerts/receivers/{id}"
	PathReceiverUpdate Pattern = Prefix + "/alerts/receivers/{id}/update"
	PathReceiverTest   Pattern = Prefix + "/alerts/receivers/{id}/test"
	PathSilence        Pattern = Prefix + "/alerts/silences/{id}"
)

// The console and its team.
const (
	// PathConsole begins the paths of the console's page. Package wire defines them, and they change with the page.
	PathConsole    = Prefix + "/console"
	PathTeam       = Prefix + "/team"
	PathTeamServe  = Prefix + "/team/serve"
	PathTeamStop   = Prefix + "/team/stop"
	PathTeamCreate = Prefix + "/team/create"
	PathTeamReset  = Prefix + "/team/reset"
	PathTeamGrant  = Prefix + "/team/grant"
	PathTeamRemove = Prefix + "/team/remove"
	PathTeamLogout = Prefix + "/team/logout"
	PathActivity   = Prefix + "/activity"

	PathTeamResetFactor  = Prefix + "/team/reset-second-factor"
	PathTeamFactorPolicy = Prefix + "/team/second-factor-policy"

	PathTaskShell Pattern = Prefix + "/tasks/{id}/shell"
)

// AlertsGuide is the Command of the reminders at [PathReminders] that are about a receiver which was never set up.
const AlertsGuide = "shoal docs alerts"
