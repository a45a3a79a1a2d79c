// Package limitations finds which of a deploy's three promises a Compose file rules out: zero downtime, automatic
// rollback, and the undo of data. For example, a host folder gets no checkpoint, and so has no undo. It is pure.
package limitations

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
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// This file has the causes and their wording. services.go and data.go find them. No cause recognizes a particular
// program: the manual has the closed list of layouts for each promise.

const (
	zeroDowntime = shoalapi.PromiseZeroDowntime
	autoRollback = shoalapi.PromiseRollback
	undoOfData   = shoalapi.PromiseUndo
)

// A file cannot label an external volume, or that of a ./ mount.
const requireCheckpoint = "Set " + cluster.LabelCheckpoint + "=24h on the volume, by a label or with 'volume update'."

// Cause is a kind of [shoalapi.Limitation]. Its text has a %s for the subjects, and reads well with one or several.
type Cause struct{ Kind, text, remedy string }

var (
	causeSwarmMode = Cause{"swarm-mode",
		"The mode swarm keeps Docker's defaults for %s.",
		"Deploy once with --mode compose."}

	causeQueueOff = Cause{"queue-off",
		"Requests do not wait for the next task of %s.",
		"Remove the label " + cluster.LabelQueueTimeout + "."}
	causeHostPort = Cause{"host-port",
		"The ports of %s refuse connections between two tasks.",
		`Remove "mode: host" from the ports.`}
	causeHostNetwork = Cause{"host-network",
		"Shoal does not manage the ports of %s on the host's network.",
		`Use "ports" in place of "network_mode: host".`}
	causeSharedNetwork = Cause{"shared-network",
		"Shoal does not manage the ports of %s in another service's network.",
		`Use "ports" and "networks" in place of "network_mode".`}
	causeUDP = Cause{"udp",
		"UDP packets to %s are lost between two tasks.",
		`If two tasks can run at once, set "order: start-first" under deploy.update_config.`}
	causeUDPWithData = Cause{"udp-with-data",
		"UDP packets to %s are lost between two tasks, which cannot run at once.", ""}
	causeDNSRR = Cause{"dnsrr",
		"Each release changes the address of %s, which a proxy may have cached.",
		`Remove "endpoint_mode: dnsrr".`}
	causeSlowStart = Cause{"slow-start",
		"The start_period of %s is longer than requests wait.",
		"If a start takes over 30 seconds, set " + cluster.LabelQueueTimeout + "=2m under deploy.labels."}
	causeMovedPort = Cause{"moved-port",
		"This release sends the requests for %s to a port on which the old tasks do not listen.",
		"Listen on both ports for one release before."}
	causeMovedNetwork = Cause{"moved-network",
		"This release takes %s off the networks that the old tasks of other services use.",
		"Add the new network in one release, and remove the old network in the next."}
	causeMovedVolume = Cause{"moved-volume",
		"This release removes %s before its callers are updated, since another service takes over the volume.",
		"Keep the service's name, and give it the new name as a network alias."}
	causeEarlyFiles = Cause{"early-files",
		"A migration shares a ./ folder with %s, where new files arrive before it has run.",
		"Add :ro to all mounts of that folder, and keep its data in a named volume."}
	causeUncheckedPort = Cause{"unchecked-port",
		"Shoal does not check that %s can be reached.",
		"Add a healthcheck, or remove the label " + cluster.LabelReadyPort + "."}

	causeFailureAction = Cause{"failure-action",
		"The failure_action of %s keeps a failed release.",
		"Remove that key."}
	causeRewrittenFiles = Cause{"rewritten-files",
		"A failed release stays if new code has rewritten files, since %s. New settings go back regardless.",
		"If each version can read the files of the others, as with uploads, set " + cluster.LabelCompatible +
			"=true under the deploy.labels of %s."}

	causeHostFolder = Cause{"host-folder",
		"Shoal takes no checkpoint of the host's %s.",
		"Keep that data in a named volume."}
	causeOtherSystem = Cause{"other-file-system",
		"Shoal takes no checkpoint of the other file system behind %s.",
		"Keep that data in a volume without a driver or driver_opts."}
	causeCheckpointsOff = Cause{"checkpoints-off",
		"Checkpoints are turned off for %s.",
		requireCheckpoint}
	causeGlobalVolume = Cause{"global-volume",
		"Shoal takes no checkpoint of %s for a global service.",
		`Remove "mode: global".`}
	causeUntrackedVolume = Cause{"untracked-volume",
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

	causes []Cause // for each element of found
	found  []shoalapi.Limitation
	// obstacles has, by service, why it is a subject of causeRewrittenFiles.
	obstacles map[string]datasafety.Obstacle
}

// Find returns why a stack does not get all promises once it has the services that it has in after.
func Find(before, after *store.Snapshot, stack string) []shoalapi.Limitation {
	v := &survey{before: before, after: after, stack: stack}
	v.isDependedOn, v.obstacles = map[string]bool{}, map[string]datasafety.Obstacle{}
	v.services = after.StackServices(stack)

	specs := control.StackSpecs(after, stack)
	awaited := specs.Awaited()
	for _, s := range v.services {
		if cluster.IsJob(&s.Spec) || awaited[s.Spec.Name] || cluster.IsStopped(&s.Spec) || v.isFinishedSeed(s) {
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
			common = strlist.AddSorted(common, datasafety.ListCommonVolumes(s, v.services)...)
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
			seeded = strlist.AddSorted(seeded, volume)
		}

		// The label covers all of a service's volumes, and would start an old database on upgraded files.
		if !homes.IsDatabase(v.before, s) {
			labeled = strlist.AddSorted(labeled, s.Spec.Name)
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
	old, exists := v.before.StackService(v.stack, s.Spec.Name)
	return exists && mayBeSeed(s) && history.HasFinishedItsWork(v.before, old)
}

// mayBeSeed reports whether a spec fits a program that ends by itself. That of a worker without a restart key does too.
func mayBeSeed(s *cluster.Service) bool {
	return !status.RestartsAlways(&s.Service) && !hasPublicEndpoint(s) && !cluster.HasHealthCheck(&s.Spec)
}

// add notes that a cause costs a subject some promises.
func (v *survey) add(c Cause, subject string, promises ...shoalapi.Promise) {
	i := slices.Index(v.causes, c)
	if i < 0 {
		i = len(v.causes)
		v.causes, v.found = append(v.causes, c), append(v.found, shoalapi.Limitation{Kind: c.Kind, Remedy: c.remedy})
	}

	l := &v.found[i]
	all := []shoalapi.Promise{zeroDowntime, autoRollback, undoOfData}
	l.Promises = slices.DeleteFunc(all, func(p shoalapi.Promise) bool {
		return !slices.Contains(l.Promises, p) && !slices.Contains(promises, p)
	})
	l.Subjects = strlist.AddSorted(l.Subjects, subject)
}

// Hash returns a text that identifies the limitations, whatever their wording, or "" if there are none.
func Hash(all []shoalapi.Limitation) string {
	if len(all) == 0 {
		return ""
	}

	hash := sha256.New()
	for _, l := range all {
		fmt.Fprintln(hash, l.Kind, l.Promises, l.Subjects)
	}
	return fmt.Sprintf("%.8x", hash.Sum(nil))
}
