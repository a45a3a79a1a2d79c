package stack

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// A plan names the promises that its Compose file rules out. This file has the causes and their wording, and the files
// limitationsservices.go and limitationsdata.go find them. No cause recognizes a particular program: the manual has the
// closed list of layouts for each promise.

const (
	zeroDowntime = shoalapi.PromiseZeroDowntime
	autoRollback = shoalapi.PromiseRollback
	undoOfData   = shoalapi.PromiseUndo
)

// A file cannot label an external volume, or that of a ./ mount.
const requireCheckpoint = "Set " + cluster.LabelCheckpoint + "=24h on the volume, by a label or with 'volume update'."

// cause is a kind of [shoalapi.Limitation]. Its text has a %s for the subjects, and reads well with one or several.
type cause struct{ kind, text, remedy string }

var (
	causeSwarmMode = cause{"swarm-mode",
		"The mode swarm keeps Docker's defaults for %s.",
		"Deploy once with --mode compose."}

	causeQueueOff = cause{"queue-off",
		"Requests do not wait for the next task of %s.",
		"Remove the label " + cluster.LabelQueueTimeout + "."}
	causeHostPort = cause{"host-port",
		"The ports of %s refuse connections between two tasks.",
		`Remove "mode: host" from the ports.`}
	causeHostNetwork = cause{"host-network",
		"Shoal does not manage the ports of %s on the host's network.",
		`Use "ports" in place of "network_mode: host".`}
	causeSharedNetwork = cause{"shared-network",
		"Shoal does not manage the ports of %s in another service's network.",
		`Use "ports" and "networks" in place of "network_mode".`}
	causeUDP = cause{"udp",
		"UDP packets to %s are lost between two tasks.",
		`If two tasks can run at once, set "order: start-first" under deploy.update_config.`}
	causeUDPWithData = cause{"udp-with-data",
		"UDP packets to %s are lost between two tasks, which cannot run at once.", ""}
	causeDNSRR = cause{"dnsrr",
		"Each release changes the address of %s, which a proxy may have cached.",
		`Remove "endpoint_mode: dnsrr".`}
	causeSlowStart = cause{"slow-start",
		"The start_period of %s is longer than requests wait.",
		"If a start takes over 30 seconds, set " + cluster.LabelQueueTimeout + "=2m under deploy.labels."}
	causeMovedPort = cause{"moved-port",
		"This release sends the requests for %s to a port on which the old tasks do not listen.",
		"Listen on both ports for one release before."}
	causeMovedNetwork = cause{"moved-network",
		"This release takes %s off the networks that the old tasks of other services use.",
		"Add the new network in one release, and remove the old network in the next."}
	causeMovedVolume = cause{"moved-volume",
		"This release removes %s before its callers are updated, since another service takes over the volume.",
		"Keep the service's name, and give it the new name as a network alias."}
	causeEarlyFiles = cause{"early-files",
		"A migration shares a ./ folder with %s, where new files arrive before it has run.",
		"Add :ro to all mounts of that folder, and keep its data in a named volume."}
	causeUncheckedPort = cause{"unchecked-port",
		"Shoal does not check that %s can be reached.",
		"Add a healthcheck, or remove the label " + cluster.LabelReadyPort + "."}

	causeFailureAction = cause{"failure-action",
		"The failure_action of %s keeps a failed release.",
		"Remove that key."}
	causeRewrittenFiles = cause{"rewritten-files",
		"A failed release stays if new code has rewritten files, since %s. New settings go back regardless.",
		"If each version can read the files of the others, as with uploads, set " + cluster.LabelCompatible +
			"=true under the deploy.labels of %s."}

	causeHostFolder = cause{"host-folder",
		"Shoal takes no checkpoint of the host's %s.",
		"Keep that data in a named volume."}
	causeOtherSystem = cause{"other-file-system",
		"Shoal takes no checkpoint of the other file system behind %s.",
		"Keep that data in a volume without a driver or driver_opts."}
	causeCheckpointsOff = cause{"checkpoints-off",
		"Checkpoints are turned off for %s.",
		requireCheckpoint}
	causeGlobalVolume = cause{"global-volume",
		"Shoal takes no checkpoint of %s for a global service.",
		`Remove "mode: global".`}
	causeUntrackedVolume = cause{"untracked-volume",
		"Shoal does not know which node has %s.",
		"Set " + cluster.LabelData + "=" + cluster.DataFollow +
			" under the deploy.labels of the service that mounts it."}
)

// survey collects the limitations of a stack.
type survey struct {
	// before is the swarm as it is, and after has the stack's services as they are going to be.
	before, after *store.Snapshot
	stack         string
	services      []*cluster.Service
	// servers holds the services that keep running, unlike jobs, migrations and seeds.
	servers []*cluster.Service
	// isDependedOn has the services that a server names in depends_on, by their full names.
	isDependedOn map[string]bool

	causes []cause // for each element of found
	found  []shoalapi.Limitation
	// obstacles has, by service, why it is a subject of causeRewrittenFiles.
	obstacles map[string]datasafety.Obstacle
}

// findLimitations returns why a stack does not get all promises once it has the services that it has in after.
func findLimitations(before, after *store.Snapshot, stack string) []shoalapi.Limitation {
	v := &survey{before: before, after: after, stack: stack}
	v.isDependedOn, v.obstacles = map[string]bool{}, map[string]datasafety.Obstacle{}
	v.services = after.StackServices(stack)

	specs := control.StackSpecs(after, stack)
	awaited := specs.Awaited()
	for _, s := range v.services {
		if cluster.IsJob(&s.Spec) || awaited[s.Spec.Name] || isScaledToZero(&s.Spec) || v.isFinishedSeed(s) {
			continue
		}

		v.servers = append(v.servers, s)
		for _, d := range s.Dependencies() {
			v.isDependedOn[d.CandidateNames(s.Spec.Labels)[0]] = true
		}
	}

	for _, s := range v.servers {
		v.checkRequests(s)
		v.checkRollback(s)
		v.checkSharedFiles(s, awaited)
	}
	v.checkEarlyRemovals()
	v.checkData(specs)

	for i, c := range v.causes {
		l := &v.found[i]
		l.Cause = fmt.Sprintf(c.text, listSubjects(l.Subjects))
		if c == causeRewrittenFiles {
			l.Cause, l.Remedy = v.describeRewrittenFiles(l.Subjects), v.adviseOnRewrittenFiles(l.Subjects)
		}
	}
	return v.found
}

// describeRewrittenFiles returns the text of causeRewrittenFiles for the services.
func (v *survey) describeRewrittenFiles(services []string) string {
	var common []string
	for _, s := range v.servers {
		if slices.Contains(services, s.Spec.Name) {
			common = addSorted(common, datasafety.ListCommonVolumes(s, v.services)...)
		}
	}

	sentences := fmt.Sprintf(causeRewrittenFiles.text, listSubjects(v.describeObstacles(services)))
	if len(common) > 0 {
		sentences += " Any service's writes to " + listSubjects(common) + " count as those of the new code."
	}
	return sentences
}

// listSubjects joins the words for a sentence, and names three at most.
func listSubjects(words []string) string {
	if len(words) > 3 {
		return text.ListSome(words, 3)
	}
	return text.List(words)
}

// adviseOnRewrittenFiles returns the remedy of causeRewrittenFiles for the services, or "".
func (v *survey) adviseOnRewrittenFiles(services []string) string {
	var seeded, labeled, advice []string
	for _, s := range v.servers {
		if !slices.Contains(services, s.Spec.Name) {
			continue
		}

		if volume := v.obstacles[s.Spec.Name].SeededVolume; volume != "" {
			seeded = addSorted(seeded, volume)
		}

		// The label covers all of a service's volumes, and would start an old database on upgraded files.
		if !homes.IsDatabase(v.before, s) {
			labeled = addSorted(labeled, s.Spec.Name)
		}
	}

	if len(seeded) > 0 {
		advice = append(advice, "If nothing writes to "+text.List(seeded)+", add :ro to the mounts.")
	}
	if len(labeled) > 0 {
		advice = append(advice, fmt.Sprintf(causeRewrittenFiles.remedy, text.List(labeled)))
	}
	return strings.Join(advice, " ")
}

// describeObstacles returns a clause for each hindrance of the services, as in "a and b listen on no port".
func (v *survey) describeObstacles(services []string) (clauses []string) {
	for _, name := range services {
		why := v.obstacles[name]
		differs := func(other string) bool { return v.obstacles[other] != why }
		alike := slices.DeleteFunc(slices.Clone(services), differs)
		switch {
		case len(alike) == 1:
			clauses = append(clauses, name+" "+why.Singular)
		case alike[0] == name:
			clauses = append(clauses, text.List(alike)+" "+why.Plural)
		}
	}
	return clauses
}

// isFinishedSeed reports whether a service runs only once, and has been seen to do so.
func (v *survey) isFinishedSeed(s *cluster.Service) bool {
	old, exists := findInStack(v.before, v.stack, s.Spec.Name)
	return exists && mayBeSeed(s) && hasFinishedItsWork(v.before, old)
}

// mayBeSeed reports whether a spec fits a program that ends by itself. That of a worker without a restart key does too.
func mayBeSeed(s *cluster.Service) bool {
	return !status.RestartsAlways(&s.Service) && !hasPublicEndpoint(s) && !cluster.HasHealthCheck(&s.Spec)
}

// add notes that a cause costs a subject some promises.
func (v *survey) add(c cause, subject string, promises ...shoalapi.Promise) {
	i := slices.Index(v.causes, c)
	if i < 0 {
		i = len(v.causes)
		v.causes, v.found = append(v.causes, c), append(v.found, shoalapi.Limitation{Kind: c.kind, Remedy: c.remedy})
	}

	l := &v.found[i]
	all := []shoalapi.Promise{zeroDowntime, autoRollback, undoOfData}
	l.Promises = slices.DeleteFunc(all, func(p shoalapi.Promise) bool {
		return !slices.Contains(l.Promises, p) && !slices.Contains(promises, p)
	})
	l.Subjects = addSorted(l.Subjects, subject)
}

// planLimitations adds the limitations to the answer to a deploy, and decides whether the client shows them.
func (s *submission) planLimitations(before, after *store.Snapshot, stack *cluster.Stack) {
	// A preview is thrown away, and the placeholders of an unfinished submission hide its mounts.
	if !s.cause.IsDeploy() || s.IsUnfinished || before.Preview(s.stack) != nil {
		return
	}

	s.out.Limitations = findLimitations(before, after, s.stack)
	if s.ShowLimitations == "" {
		return
	}

	hash := hashLimitations(s.out.Limitations)
	isDue := hash != stack.ShownLimitations || s.ShowLimitations == shoalapi.ShowAlways
	stack.ShownLimitations = hash

	s.out.ShowsLimitations = isDue && len(s.out.Limitations) > 0
}

// hashLimitations returns a text that identifies the limitations, whatever their wording, or "" if there are none.
func hashLimitations(all []shoalapi.Limitation) string {
	if len(all) == 0 {
		return ""
	}

	hash := sha256.New()
	for _, l := range all {
		fmt.Fprintln(hash, l.Kind, l.Promises, l.Subjects)
	}
	return fmt.Sprintf("%.8x", hash.Sum(nil))
}

// showsCause reports whether the plan shows a limitation with that cause.
func (s *submission) showsCause(c cause) bool {
	hasCause := func(l shoalapi.Limitation) bool { return l.Kind == c.kind }
	return s.out.ShowsLimitations && slices.ContainsFunc(s.out.Limitations, hasCause)
}
