package stack

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/volume/homes"
)

// noteSetupJobs names the finished jobs that a rollout leaves alone, although it replaces a server that may hold their
// work only in its container: a broker's topics, for example. Compose would run them again.
func (s *submission) noteSetupJobs(snap *store.Snapshot, r *cluster.Rollout, written rollout.Specs) {
	changes := map[string]*cluster.ServiceChange{}
	for _, c := range r.Changes {
		if c.Spec != nil {
			changes[c.Name] = c
		}
	}

	for _, job := range snap.StackServices(s.stack) {
		_, stays := written[job.Spec.Name]
		isCandidate := stays && cluster.IsComposeMode(job.Spec.Labels) && !cluster.IsStopped(&job.Spec)
		if !isCandidate || runsAgain(job, changes[job.Spec.Name]) || !history.HasFinishedItsWork(snap, job) {
			continue
		}

		for _, d := range job.Dependencies() {
			server, exists := snap.ResolveDependency(job, d)
			if !exists || d.MustComplete() || !mayLoseWork(snap, server, changes[server.Spec.Name]) {
				continue
			}

			s.out.SetupJobs = append(s.out.SetupJobs, shoalapi.SetupJob{Name: job.Spec.Name, Server: server.Spec.Name})
			shortName := strings.TrimPrefix(job.Spec.Name, s.stack+"_")
			s.report(check.SetupJob,
				"%s has finished, and the new task of %s may lack what it has set up. To run it again afterwards: "+
					"'shoal compose -p %s start %s'", job.Spec.Name, server.Spec.Name, s.stack, shortName)
			break
		}
	}
}

// runsAgain reports whether a change gives a finished job new tasks. c may be nil.
func runsAgain(job *cluster.Service, c *cluster.ServiceChange) bool {
	return c != nil && (c.Repeats || !cluster.SameTemplate(&job.Spec, c.Spec))
}

// mayLoseWork reports whether a change of a server may drop what a job has set up in it. c may be nil.
func mayLoseWork(snap *store.Snapshot, server *cluster.Service, c *cluster.ServiceChange) bool {
	if c == nil || cluster.IsStopped(c.Spec) || cluster.SameTemplate(&server.Spec, c.Spec) {
		return false
	}

	// Programs other than databases often keep nothing in a host folder, or in the VOLUME of their image.
	isDatabase := homes.IsDatabase(snap, server)
	hasData := false
	for _, old := range server.Spec.TaskTemplate.ContainerSpec.Mounts {
		isNamed := old.Type == mount.TypeVolume && !cluster.IsSlotVolume(server.Spec.Name, old)
		if !cluster.HoldsData(old) || (!isNamed && !isDatabase) {
			continue
		}

		isSame := func(m mount.Mount) bool { return m.Source == old.Source }
		if isNamed && !slices.ContainsFunc(c.Spec.TaskTemplate.ContainerSpec.Mounts, isSame) {
			return true
		}
		hasData = true
	}
	return !hasData
}
