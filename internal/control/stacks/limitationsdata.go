package stacks

import (
	"net"
	"regexp"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/control/dataverdict"
	"shoal.dev/shoal/internal/control/restore"
	"shoal.dev/shoal/internal/control/rollout"
	"shoal.dev/shoal/internal/volume/homes"
)

// lastingCauses has the limitation for each reason for which data gets no checkpoint in any release.
var lastingCauses = map[string][]cause{
	whyHostFolder:  {causeHostFolder},
	whyOtherSystem: {causeOtherSystem},
	whyTurnedOff:   {causeCheckpointsOff},
	whyNoLabel:     {causeSwarmMode},
}

// checkData finds the data that no undo takes back. A failed release that has changed such data also stays.
func (v *survey) checkData(specs rollout.Specs) {
	for _, s := range v.services {
		for source, why := range listUntrackedData(v.before, &s.Spec) {
			v.add(lastingCauses[why][0], source, v.listPromisesOnData(s.Spec.Name)...)
		}
	}

	takesDefaults := hasComposeMode(specs)
	for _, w := range listWrittenVolumes(v.before, v.stack, specs) {
		v.checkVolume(w, takesDefaults)
	}

	hosts := v.listOwnHosts()
	for _, s := range v.servers {
		isOutside := func(variable string) bool {
			host := findDatabaseHost(variable)
			return host != "" && !hosts[host]
		}
		if slices.ContainsFunc(s.Spec.TaskTemplate.ContainerSpec.Env, isOutside) {
			v.add(causeExternalDatabase, s.Spec.Name, undoOfData)
		}
		if len(template.WrittenVolumes(&s.Spec)) > 0 && homes.IsRedisWithoutLog(v.before, s) {
			v.add(causeUnsavedRedis, s.Spec.Name, undoOfData)
		}
	}
}

// listPromisesOnData returns what is lost if data to which the named services write has no checkpoint.
func (v *survey) listPromisesOnData(writers ...string) []shoalapi.Promise {
	mayStay := func(s *cluster.Service) bool { return slices.Contains(writers, s.Spec.Name) && dataverdict.MayStay(s) }
	if slices.ContainsFunc(v.servers, mayStay) {
		return []shoalapi.Promise{autoRollback, undoOfData}
	}
	return []shoalapi.Promise{undoOfData}
}

func (v *survey) checkVolume(w *writtenVolume, takesDefaults bool) {
	// The label shoal.data=any declares a cache.
	writers := slices.DeleteFunc(slices.Clone(v.services), func(s *cluster.Service) bool {
		return !slices.Contains(w.services, s.Spec.Name) || s.DataPolicy(v.after.Swarm()) == cluster.DataAny
	})
	if len(writers) == 0 || isOtherFileSystem(v.before, v.stack, w.name) {
		return
	}

	promises := v.listPromisesOnData(w.services...)
	isTracked := len(w.records) > 0 ||
		slices.ContainsFunc(writers, func(s *cluster.Service) bool { return s.FollowsData(v.after.Swarm()) })
	switch {
	case !isTracked && writers[0].Spec.Mode.Global != nil:
		v.add(causeGlobalVolume, w.name, promises...)
		return
	case !isTracked:
		v.add(causeUntrackedVolume, w.name, promises...)
		return
	}

	// Before its first task, the stack has no record of a volume. Only an external volume may have another stack's.
	records := w.records
	if len(records) == 0 {
		records = slices.Collect(v.before.VolumesByName(w.name))
	}
	if len(records) == 0 {
		records = []*cluster.Volume{{}}
	}

	for _, record := range records {
		isLabelled := w.checkpointSettings(record).Checkpoint > 0
		switch why := w.findWhyNever(record, takesDefaults); {
		case record.ID != "" && restore.IsMountedOutside(v.before, v.stack, record):
			// The volume's owners do not matter, because the stack becomes one of them with its first task.
			v.add(causeSharedVolume, w.name, promises...)
		case why == whyTurnedOff:
			v.add(causeCheckpointsOff, w.name, promises...)
		case why == whyNoLabel:
			v.add(causeSwarmMode, w.name, undoOfData)
		case !isLabelled && homes.IsTooLargeForDefault(record):
			v.add(causeLargeVolume, w.name, promises...)
		}
	}
}

// Only a program knows where it keeps its data. These patterns find the usual ways to tell it, and may miss others.
var (
	databaseURL = regexp.MustCompile(`(?i)^[^=]+=(?:jdbc:)?` +
		`(?:postgres|postgis|mysql|mariadb|mongodb|mssql|sqlserver)[a-z0-9+]*://(?:.*@)?([^/?;,]+)`)
	databaseHost = regexp.MustCompile(`^(?:(?:\w+_)?(?:DB|DATABASE|POSTGRES|MYSQL|MARIADB)_|PG)HOST=([^/,]+)$`)
)

// findDatabaseHost returns the host that a variable, given as NAME=VALUE, names as that of a database, or "".
func findDatabaseHost(variable string) string {
	for _, pattern := range []*regexp.Regexp{databaseURL, databaseHost} {
		match := pattern.FindStringSubmatch(variable)
		if match == nil {
			continue
		}

		host, _, err := net.SplitHostPort(match[1])
		if err != nil { // it has no port
			host = match[1]
		}
		return strings.ToLower(host)
	}
	return ""
}

// listOwnHosts returns the names and addresses at which the stack's services can reach each other, in lower case.
func (v *survey) listOwnHosts() map[string]bool {
	names := []string{"localhost", "127.0.0.1", "::1"}
	for _, s := range v.services {
		short := strings.TrimPrefix(s.Spec.Name, v.stack+"_")
		names = append(names, s.Spec.Name, short, v.stack+"-"+short+"-1", s.Spec.Labels[cluster.LabelContainerName],
			s.Spec.TaskTemplate.ContainerSpec.Hostname)
		for _, n := range s.Spec.TaskTemplate.Networks {
			names = append(append(names, n.Aliases...), cluster.FixedAddress(n).String())
		}
	}

	hosts := map[string]bool{}
	for _, name := range names {
		hosts[strings.ToLower(name)], hosts["tasks."+strings.ToLower(name)] = true, true
	}
	return hosts
}
